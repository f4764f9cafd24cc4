//! The two promises about released versions: what a user wrote against one of them still works
//! ([`interface`]), and what a user stored with it opens whole (the other modules).
//!
//! `versions/` has a folder for each release, with what its program wrote when
//! `make record-release COMMIT=..` ran ([`record`]). The file `commit` there names the release's commit.
//! Three releases had the version 0.1.0, so a letter tells them apart.
//!
//! Each module has a function that stores something, and a test that finds it again.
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
