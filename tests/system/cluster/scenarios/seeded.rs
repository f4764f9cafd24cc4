//! Tests that the scenarios detect mutations (`types::mutation`). Built only with `--features seeded-bugs`.

use harness::scenario;

use super::unreplicated_records;

#[test]
#[should_panic(expected = "LostWrite")]
fn b2_ignored_is_found() {
    scenario::run(unreplicated_records::power_failure_of_a_leader(Some("B2Ignored")));
}

#[test]
#[should_panic(expected = "LostWrite")]
fn u1_unknown_ignored_is_found() {
    scenario::run(unreplicated_records::power_failure_of_a_leader(Some("U1UnknownIgnored")));
}

/// Without the ELR, the election must compare all logs, and waits for the broker that died first.
#[test]
#[should_panic(expected = "every partition has a leader")]
fn u2_no_elr_is_found() {
    scenario::run(unreplicated_records::power_failure_of_the_last(Some("U2NoElr")));
}

#[test]
#[should_panic(expected = "has no batch that the others lack")]
fn l10_no_divergence_is_found() {
    scenario::run(unreplicated_records::divergence(Some("L10NoDivergence")));
}
