//! Tests of leaders, followers and elections together.

mod properties;
pub(crate) mod world;
