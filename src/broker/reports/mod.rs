//! What a broker reports about itself to operators.

pub mod problems;
pub mod status;
pub mod warnings;
pub mod why;
