//! The page of the admin port, in Debian's Chromium. The tests are the scripts `*.test.js`, which start their
//! own brokers.
//!
//! With `KETCD_TEST_LONG` (`make browser`) there are 10,000 topics, and the cost of an open page is measured.
//! With `KETCD_BLESS` (`make pictures`), the pictures of the manual are taken again.

use std::path::Path;

use harness::{Ports, TIMEOUT, Weight, peers, process, program, repository, skip};

const CHROMIUM: &str = "/usr/bin/chromium-headless-shell";

#[test]
fn views_show_a_cluster_under_load_and_through_failures() {
    run(&["node", "--test-reporter=spec", "views.test.js"]);
}

#[test]
fn views_and_commands_show_what_is_known_while_brokers_fail() {
    run(&["node", "--test-reporter=spec", "failures.test.js"]);
}

#[test]
fn actions_work_within_the_rights_of_a_user() {
    run(&["node", "--test-reporter=spec", "actions.test.js"]);
}

#[test]
fn destructive_actions_need_their_setting_the_name_and_a_permission() {
    run(&["node", "--test-reporter=spec", "destructive.test.js"]);
}

#[test]
fn mirror_is_shown_as_read_only_with_its_problems() {
    run(&["node", "--test-reporter=spec", "mirrors.test.js"]);
}

#[test]
fn pictures_of_the_manual_can_be_taken() {
    run(&["node", "--test-reporter=spec", "pictures.test.js"]);
}

#[test]
fn records_are_found_and_shown_as_text() {
    run(&["node", "--test-reporter=spec", "records.test.js"]);
}

#[test]
fn live_table_shows_or_counts_every_record() {
    run(&["node", "--test-reporter=spec", "live.test.js"]);
}

#[test]
fn groups_show_who_is_stuck() {
    run(&["node", "--test-reporter=spec", "groups.test.js"]);
}

#[test]
fn users_of_a_shared_cluster_see_what_is_true_and_theirs() {
    run(&["node", "--test-reporter=spec", "sharing.test.js"]);
}

#[test]
fn records_are_written_with_their_schemas() {
    run(&["node", "--test-reporter=spec", "schemas.test.js"]);
}

#[test]
fn token_logins_and_acls_hold() {
    run(&["node", "--test-reporter=spec", "access.test.js"]);
}

#[test]
fn many_topics_are_searched_and_sorted() {
    run(&["node", "--test-reporter=spec", "many.test.js"]);
}

#[test]
fn scripts_have_types_and_are_formatted() {
    run(&["../node_modules/.bin/tsc"]);
    run(&["../node_modules/.bin/prettier", "--check", "*.js", "page/*.{js,ts,css,html}"]);
}

/// Runs a command in a copy of the tests and of the page, below a folder with their libraries.
fn run(command: &[&str]) {
    let libraries = peers().join("browser");
    if !libraries.join(".installed").exists() || !Path::new(CHROMIUM).exists() {
        return skip("Chromium or Playwright is missing: tests/setup/browser.sh installs them");
    }
    let _permit = Weight::Heavy.take();
    let root = harness::directory();
    let ports = Ports::reserve();
    std::os::unix::fs::symlink(libraries.join("node_modules"), root.path().join("node_modules")).unwrap();
    let folder = root.path().join("tests");
    for (from, to) in [("tests/system/browser", folder.clone()), ("src/web/files", folder.join("page"))] {
        assert!(process::command("cp").arg("-r").args([repository(from), to]).status().unwrap().success());
    }
    let switches = ["KETCD_TEST_LONG", "KETCD_BLESS"].map(|name| Some((name, std::env::var_os(name)?)));
    let output = process::command("env")
        .args(command)
        .envs([
            ("KETCD", program::path()),
            ("REPOSITORY", repository("")),
            ("TMPDIR", root.path().to_owned()),
        ])
        .env("CHROMIUM", CHROMIUM)
        .env("CLUSTER_PORT", ports.first().to_string())
        .env("TIMEOUT_MS", TIMEOUT.as_millis().to_string())
        .envs(switches.into_iter().flatten())
        .current_dir(&folder)
        .output()
        .unwrap();
    println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?} has failed");
}
