//! Skips tests that cannot run here. A skip is printed and counted; where skips are not allowed, it is a
//! failure.

use std::io::Write as _;

/// Skips the running test because of `why`. With `KETCD_NO_SKIPS=1`, as in `.ci/run` and `make test-all`, the
/// test fails instead.
pub fn skip(why: &str) {
    let line = format!("SKIPPED {}: {why}", crate::test_name());
    let may_skip = std::env::var_os("KETCD_NO_SKIPS").is_none_or(|value| value == "0");
    assert!(may_skip, "{line}\nKETCD_NO_SKIPS=0 allows that");

    // Rust hides what a passing test prints with `eprintln!`, but not this.
    writeln!(std::io::stderr(), "{line}").ok();
    crate::report("skipped", &line);
}
