//! Fuzz targets for input from outside: one file per target, each a function of arbitrary bytes that must not
//! panic.
//!
//! - `cargo test --test fuzz` runs each target on its committed inputs (`corpus/TARGET`) and on mutations of
//!   them ([`smoke`]);
//! - `make fuzz-smoke` runs each for a minute under libFuzzer, `make fuzz TARGET=batch FOR=3600` one for
//!   longer. The coverage that libFuzzer needs comes from stable compiler flags, so no nightly toolchain is
//!   needed.
//!
//! An input that failed is added to the target's corpus when its cause is fixed.
#![cfg_attr(fuzzing, no_main)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation
)]

mod batch;
mod checkpoint;
mod etcd_value;
mod fetch_session;
mod log_fixture;
mod login;
mod request;
mod segment;
#[cfg(not(fuzzing))]
mod smoke;

/// The name of a target and of its corpus, and its function.
type Target = (&'static str, fn(&[u8]));

const TARGETS: &[Target] = &[
    ("batch", batch::run),
    ("checkpoint", checkpoint::run),
    ("etcd_value", etcd_value::run),
    ("fetch_session", fetch_session::run),
    ("login", login::run),
    ("request", request::run),
    ("segment", segment::run),
];

#[cfg(fuzzing)]
static CHOSEN: std::sync::LazyLock<fn(&[u8])> = std::sync::LazyLock::new(|| {
    let name = std::env::var("KETCD_FUZZ_TARGET").expect("KETCD_FUZZ_TARGET names a target");
    TARGETS.iter().find(|(known, _)| *known == name).expect("the target exists").1
});

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| CHOSEN(data));
