//! The two promises about released versions: what a user wrote against one of them still works ([`interface`]), and what a user stored with it
//! opens whole (the other modules).
//!
//! `versions/` is the list of releases. It has a folder for each commit, with what the program of that commit wrote when
//! `make record-release COMMIT=..` ran ([`record`]). Each module has the function that stores something, and the test that finds it again.
//! Nothing that is stored may expire, or these tests would fail on some later day.

mod bucket;
mod groups;
mod interface;
mod metadata;
mod record;
mod records;
mod release;
mod security;
mod settings;
mod transactions;
