//! Tests of several layers together.

/// The simulated cluster around the cores of replication and metadata.
mod sim;
