//! Skips tests that cannot run here. A skip is printed and counted; where skips are not allowed, it is a failure.

use std::io::Write as _;

/// Skips the running test because of `why`. With `KETCD_NO_SKIPS` (set by `.ci/run`) the test fails instead.
pub fn skip(why: &str) {
    let line = format!("SKIPPED {}: {why}", crate::test_name());
    assert!(std::env::var_os("KETCD_NO_SKIPS").is_none(), "{line}\nKETCD_NO_SKIPS is set");
    // Rust hides what a passing test prints with `eprintln!`, but not this.
    writeln!(std::io::stderr(), "{line}").ok();
    crate::report("skipped", &line);
}
