//! Compares what the program prints with the files in `snapshots/`.

use std::path::PathBuf;

/// Compares a text with its snapshot.
#[track_caller]
pub fn assert_snapshot(name: &str, text: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/integration/cli/snapshots").join(name);
    if std::env::var_os("KETCD_BLESS").is_some() {
        std::fs::write(&path, text).unwrap();
        return;
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(
        text, expected,
        "{name} has changed; if that is intended: KETCD_BLESS=1 cargo test --test integration cli::"
    );
}
