//! What commands read from and print to the terminal.

pub mod input;
pub mod output;
pub mod screen;
