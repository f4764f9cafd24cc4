//! Bodies of requests of every API and version, for tests of the guard and of hostile clients.

pub mod codec;
pub mod enlarged;
pub mod sample;
