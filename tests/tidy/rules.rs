//! Checks the rules of `src/RULES.md`: each cited rule exists, and each existing rule is cited and tested.
//! Checks that each mutation disables a guard of the broker itself in some test.

use std::collections::BTreeSet;

use super::source::{Source, repository};

const RULES: &str = "src/RULES.md";
const MUTATIONS: &str = "src/base/types/mutation.rs";
const SCENARIOS: &str = "src/sim/scenarios/mod.rs";

/// A test for each rule that neither a mutation nor a comment in a test cites.
const TESTS: &[(&str, &str)] = &[
    ("E11", "check_rejects_txn_above_limits"),
    ("E12", "recreated_topic_is_empty_and_has_another_id"),
    ("L2", "follower_copies_all_bytes_and_the_high_watermark"),
    ("L18", "new_leader_repeats_a_missed_trim_only_if_its_offsets_still_have_the_same_records"),
    ("F6", "follower_limits_high_watermark_to_its_log_end"),
    ("U6", "of_two_brokers_that_stop_together_one_waits_until_a_second_signal"),
    ("C5", "offsets_committed_at_any_version_are_fetched_at_any_version"),
    ("C6", "a_flipped_bit_in_a_sealed_segment_is_never_served"),
    ("T10", "recovery_rebuilds_missing_indexes_and_snapshots"),
    ("G2", "command_retries_while_restarted_coordinator_loads"),
    ("M6", "consumers_get_no_empty_batch_for_a_gap_also_after_the_promotion_and_an_undelete"),
    ("M7", "copied_offsets_follow_the_source_in_both_directions_and_own_offsets_stay"),
    ("M8", "restore_pauses_all_mirrors_so_that_a_promoted_topic_keeps_its_records"),
    ("M9", "deletion_during_open_transactions_lets_the_copy_go_on"),
    ("S1", "real_file_system_fills_up_without_sigbus"),
    ("S2", "sigbus_ends_the_process_with_one_line_that_states_the_reason"),
    ("S3", "data_of_reader_stays_valid_after_deletion_of_its_segment"),
    ("S4", "after_a_failed_sync_nothing_is_written_any_more"),
    ("S6", "loss_or_damage_of_any_file_beside_segments_causes_no_silent_gap"),
    ("S7", "torn_tail_is_truncated_at_first_invalid_batch"),
    ("S8", "gap_repetition_and_flipped_bit_are_errors"),
    ("S12", "full_disk_rejects_writes_and_serves_reads_until_space_is_free"),
    ("S13", "files_and_maps_bound_the_open_logs"),
    ("S15", "one_clock_of_three_never_counts"),
    ("S16", "retention_waits_until_its_settings_are_confirmed"),
    ("X2", "announced_frame_length_reserves_no_memory"),
    ("X3", "exhausted_memory_budget_stops_reads_until_memory_is_free"),
    ("X4", "bombs_stop_at_the_bound"),
    ("X5", "silent_client_is_disconnected_before_its_login"),
    ("X6", "requests_before_login_close_the_connection"),
    ("X8", "tokens_need_keys_and_logins_need_an_encrypted_etcd"),
    ("X10", "client_that_poses_as_follower_gets_no_records_and_moves_nothing"),
    ("X13", "a_logfmt_line_cannot_be_forged_by_a_newline_in_a_field"),
    ("X15", "tokens_need_keys_and_logins_need_an_encrypted_etcd"),
    ("X16", "admin_port_serves_health_version_and_valid_metrics"),
    ("X18", "placeholders_in_client_values_are_not_resolved"),
];

/// The errors in the rules and their citations.
pub fn broken(sources: &[Source]) -> Vec<String> {
    let rules = listed_rules();
    let bugs: BTreeSet<String> = variants(sources, MUTATIONS).iter().map(|bug| rule_at_start(bug)).collect();
    let mut cited = BTreeSet::new();
    let mut cited_by_tests = BTreeSet::new();
    let mut broken = Vec::new();
    for source in sources.iter().filter(|source| !source.path.starts_with("tests/tidy")) {
        for rule in citations(source.text()) {
            if !rules.contains(&rule) {
                broken.push(format!("{}: rule {rule} is not in {RULES}", source.path));
            }
            if source.is_test_file || source.path.starts_with("tests/") {
                cited_by_tests.insert(rule.clone());
            }
            cited.insert(rule);
        }
    }
    broken.extend(bugs.difference(&rules).map(|rule| format!("{MUTATIONS}: rule {rule} is not in {RULES}")));
    for rule in rules {
        let test = TESTS.iter().find(|(tested, _)| *tested == rule).map(|(_, test)| format!("fn {test}("));
        let exists = |test: String| sources.iter().any(|source| source.text().contains(&test));
        if !cited.contains(&rule) {
            broken.push(format!("{RULES}: {rule} is not cited"));
        }
        if !bugs.contains(&rule) && !cited_by_tests.contains(&rule) && !test.is_some_and(exists) {
            broken.push(format!(
                "{RULES}: {rule} has no mutation and no test: name one in tests/tidy/rules.rs"
            ));
        }
    }
    broken.extend(bugs_not_tested(sources));
    broken
}

/// Mutations that no test enables in the broker's own code. The simulation must find every bug, which proves
/// that only if the bug has no switch in the simulation's models.
fn bugs_not_tested(sources: &[Source]) -> Vec<String> {
    let with_bugs: Vec<&Source> =
        sources.iter().filter(|source| source.text().contains("Mutation::")).collect();
    let under = |folder: &'static str| {
        with_bugs.iter().copied().filter(move |source| source.path.starts_with(folder))
    };
    let is_product = |source: &&Source| {
        !source.is_test_file && !["/tests/", "/sim/"].iter().any(|folder| source.path.contains(folder))
    };
    let guarded: BTreeSet<&str> = under("src/").flat_map(guarded_bugs).collect();
    let mut broken = Vec::new();
    for bug in variants(sources, MUTATIONS) {
        let switch = format!("mutated(Mutation::{bug})");
        let has_switch = |source: &Source| {
            source.text().contains(&switch) && !source.code_lines_with(&format!("Mutation::{bug}")).is_empty()
        };
        if !under("src/").filter(is_product).any(has_switch) {
            broken.push(format!("{MUTATIONS}: the broker's code has no `{switch}`"));
        } else if let Some(model) = under("src/sim/").find(|source| has_switch(source))
            && !guarded.contains(bug.as_str())
        {
            broken.push(format!(
                "{}: a model has `{switch}`: test the broker's own guard under src/ with \
                 `guarded(&[Mutation::{bug}], ..)`",
                model.path
            ));
        }
    }
    broken
}

/// The bugs in every `guarded(&[Mutation::A, Mutation::B], ..)` of the code.
fn guarded_bugs(source: &Source) -> Vec<&str> {
    let text = source.text();
    let is_code =
        |at: usize| source.all_code_lines_with("guarded").contains(&(text[..at].matches('\n').count() + 1));
    let calls = text
        .match_indices("guarded(")
        .filter(|(at, _)| is_code(*at))
        .map(|(at, call)| &text[at + call.len()..]);
    let lists = calls.filter_map(|call| Some(call.trim_start().strip_prefix("&[")?.split_once(']')?.0));
    lists.flat_map(|list| list.split(',')).filter_map(|bug| bug.trim().strip_prefix("Mutation::")).collect()
}

/// Scenarios that are cited (`N12`) but not listed.
pub fn unknown_scenarios(sources: &[Source]) -> Vec<String> {
    let listed = sources.iter().find(|source| source.path == SCENARIOS).map_or("", Source::text);
    let mut unknown = Vec::new();
    for source in sources.iter().filter(|source| !source.path.starts_with("tests/tidy")) {
        let words = source.text().split(|letter: char| !letter.is_ascii_alphanumeric());
        for word in
            words.filter(|word| word.starts_with('N') && !word.is_empty() && rule_at_start(word) == **word)
        {
            if !listed.contains(&format!("//! - {word}: ")) {
                unknown.push(format!("{}: scenario {word} is not in {SCENARIOS}", source.path));
            }
        }
    }
    unknown
}

/// The names in the list of rules, whose items begin like `- **L3** ...`.
fn listed_rules() -> BTreeSet<String> {
    let text = std::fs::read_to_string(repository(RULES)).unwrap();
    let names = text.lines().filter_map(|line| Some(line.strip_prefix("- **")?.split_once("**")?.0));
    names.filter(|name| rule_at_start(name) == *name).map(str::to_owned).collect()
}

/// The variants of the enum in a file that has one variant per line.
fn variants(sources: &[Source], path: &str) -> BTreeSet<String> {
    let source = sources.iter().find(|source| source.path == path);
    let lines = source.map(|source| source.text().lines()).into_iter().flatten();
    let names = lines.filter_map(|line| line.strip_prefix("    ")?.strip_suffix(','));
    names.filter(|name| !rule_at_start(name).is_empty()).map(str::to_owned).collect()
}

/// `L3` of `L3NoMinIsr`; empty if the text does not start with a capital letter and a number.
fn rule_at_start(text: &str) -> String {
    let Some(rest) = text.strip_prefix(|letter: char| letter.is_ascii_uppercase()) else {
        return String::new();
    };
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    if digits == 0 { String::new() } else { text.chars().take(1 + digits).collect() }
}

/// The rules that a text cites: `rule L3`, `rules L3, L4 and E1`.
fn citations(text: &str) -> Vec<String> {
    let mut rules = Vec::new();
    for (at, word) in text.match_indices("ule") {
        let mut rest = text[at + word.len()..].trim_start_matches('s');
        while let Some(after) = [" and ", ", ", " "].iter().find_map(|separator| rest.strip_prefix(separator))
        {
            let rule = rule_at_start(after);
            if rule.is_empty() {
                break;
            }
            rest = &after[rule.len()..];
            rules.push(rule);
        }
    }
    rules
}

#[test]
fn citations_are_found_in_all_forms() {
    assert_eq!(
        citations("(rule L3) Rules E1, E2 and S10: the rule is. rule 5, rules"),
        ["L3", "E1", "E2", "S10"]
    );
}

#[test]
fn seeded_bug_needs_a_switch_in_the_product_and_a_unit_test_if_a_model_has_one_too() {
    const SWITCH: &str = "fn f() { mutated(Mutation::L1Early); }";
    let product = ("src/log/append.rs", SWITCH);
    let model = ("src/sim/log.rs", SWITCH);
    let test =
        ("src/log/tests/guards.rs", "fn t() { guarded(&[Mutation::L2Late, Mutation::L1Early], || {}); }");
    let is_accepted = |files: &[(&str, &str)]| {
        let files = files.iter().chain(&[(MUTATIONS, "    L1Early,")]);
        let sources: Vec<_> = files.map(|(path, text)| Source::new((*path).into(), (*text).into())).collect();
        bugs_not_tested(&sources).is_empty()
    };
    assert!(is_accepted(&[product]));
    assert!(is_accepted(&[product, model, test]));
    assert!(!is_accepted(&[model, test]));
    assert!(!is_accepted(&[("src/log/tests/support.rs", SWITCH), test]));
    assert!(!is_accepted(&[(product.0, "// mutated(Mutation::L1Early)")]));
    assert!(!is_accepted(&[product, model]));
    assert!(!is_accepted(&[product, model, (test.0, "// guarded(&[Mutation::L1Early], || {});")]));
}
