//! The scripts that decide whether checks have passed, each in a repository whose targets only say that they
//! ran.

use std::fs;
use std::process::{Command, Output};

use harness::{process, repository};
use tempfile::TempDir;

/// A target fails while a file of its name is in `target/`.
const MAKEFILE: &str = "\
first second third lint deny actionlint lint-scripts:
\t@echo ran $@$(CELLS)$(KETCD_CHAOS_KILLS); test ! -e target/$@
edit:
\t@echo ran $@; touch source
";
const PARTS: &str = "first second third";

struct Checkout(TempDir);

impl Checkout {
    fn new() -> Self {
        let checkout = Self(harness::directory());
        fs::write(checkout.0.path().join("Makefile"), MAKEFILE).unwrap();
        checkout.ok("git init && git config user.name test && git config user.email test@example.com");
        checkout.ok("mkdir target && echo /target >.gitignore && git add . && git commit -m first");
        checkout
    }

    /// A shell that finds the scripts, and has neither the variables of the `make` that runs this test nor
    /// the user's settings of git.
    fn shell(&self) -> Command {
        let path = format!("{}:{}", repository("tests/setup").display(), std::env::var("PATH").unwrap());
        let mut shell = process::command("sh");
        shell.current_dir(&self.0).env_clear().env("PATH", path);
        shell
    }

    fn run(&self, command: &str) -> Output {
        self.shell().args(["-c", command]).output().unwrap()
    }

    /// Returns the targets that ran.
    #[track_caller]
    fn ok(&self, command: &str) -> String {
        let output = self.run(command);
        assert!(output.status.success(), "{output:?}");
        targets_in(&output)
    }

    /// Returns the targets that ran.
    #[track_caller]
    fn fails(&self, command: &str, reason: &str) -> String {
        let output = self.run(&format!("{command} 2>&1"));
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(reason), "{output:?}");
        targets_in(&output)
    }
}

fn targets_in(output: &Output) -> String {
    let printed = String::from_utf8_lossy(&output.stdout);
    printed.lines().filter_map(|line| line.strip_prefix("ran ")).collect::<Vec<_>>().join(" ")
}

#[test]
fn release_check_repeats_only_what_has_not_passed_on_this_commit() {
    let checkout = Checkout::new();
    let check = &format!("release-check.sh {PARTS}");
    checkout.ok("touch target/second");
    assert_eq!(checkout.fails(check, "FAILED: second."), PARTS);

    checkout.ok("rm target/second");
    assert_eq!(checkout.ok(check), "second");
    assert_eq!(checkout.ok(check), "");

    checkout.ok("git commit --allow-empty -m second");
    assert_eq!(checkout.ok(check), PARTS);
}

#[test]
fn release_check_notes_nothing_for_files_that_are_not_committed() {
    let checkout = Checkout::new();
    assert_eq!(checkout.fails("release-check.sh first edit", "differs from commit"), "first edit");
    assert_eq!(checkout.fails("release-check.sh first", "differs from commit"), "");

    checkout.ok("rm source");
    assert_eq!(checkout.fails("release-check.sh first edit", "differs from commit"), "edit");
}

#[test]
fn release_check_ignores_variables_that_shorten_a_part() {
    assert_eq!(Checkout::new().ok("CELLS=1 KETCD_CHAOS_KILLS=1 MAKEFLAGS=n release-check.sh first"), "first");
}

#[test]
fn tests_and_lints_both_run_to_their_end_and_either_fails_the_whole() {
    let checkout = Checkout::new();
    let check = "beside-lints.sh make first";
    let all = "first lint deny actionlint lint-scripts";
    assert_eq!(checkout.ok(check), all);

    checkout.ok("touch target/first");
    assert_eq!(checkout.fails(check, "FAILED: tests or their set-up:"), all);

    checkout.ok("mv target/first target/lint");
    assert_eq!(checkout.fails(check, "FAILED: lints:"), all);
}

/// These tests install the linters.
mod long {
    use super::*;

    /// Writes one untracked file into a new checkout, and returns the verdict of `make lint-scripts`.
    fn lint(path: &str, text: &str) -> Result<(), String> {
        let checkout = Checkout::new();
        let file = checkout.0.path().join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();

        let mut script = process::command(repository("tests/setup/lint-scripts.sh"));
        let output = script.current_dir(&checkout.0).output().unwrap();
        if output.status.success() {
            return Ok(());
        }

        Err(String::from_utf8_lossy(&output.stderr).lines().last().unwrap().to_owned())
    }

    #[test]
    fn new_scripts_must_pass_their_linters() {
        let failed = |linter: &str| Err(format!("FAILED: {linter}"));
        let untyped = "def twice(number):\n    return 2 * number\n";

        assert_eq!(lint("deploy/start", "#!/bin/sh\nrm \"$1\"\n"), Ok(()));
        assert_eq!(lint("deploy/start", "#!/bin/sh\nrm $1\n"), failed("shellcheck"));
        assert_eq!(lint("tests/client.py", "import os\n"), failed("ruff"));
        assert_eq!(lint("tests/client.py", untyped), Ok(()));
        assert_eq!(lint("benches/load.py", untyped), failed("mypy:benches/load.py"));
        assert_eq!(lint("benches/failover/acks.py", untyped), Ok(()), "the list exempts this script");
    }
}
