//! The conformance suite for etcd's semantics: every case runs against the embedded etcd and against real
//! servers, and must pass on each. The cases of a server that is not installed are skipped; with
//! `KETCD_NO_SKIPS=1` that is a failure.

mod backend;
mod lease;
mod limits;
mod long;
mod only_embedded;
mod range;
mod restart;
mod sequence;
mod txn;
mod watch;

/// Generates one test per backend for each case.
macro_rules! conformance {
    ($($file:ident::$case:ident),* $(,)?) => {
        conformance!(@backend embedded Embedded $($file::$case)*);
        conformance!(@backend etcd_3_4 Debian $($file::$case)*);
        conformance!(@backend etcd_3_7 Current $($file::$case)*);
    };
    (@backend $name:ident $kind:ident $($file:ident::$case:ident)*) => {
        mod $name {
            $(
                #[test]
                fn $case() {
                    crate::metadata::backend::run(harness::store::Kind::$kind, crate::metadata::$file::$case);
                }
            )*
        }
    };
}

conformance![
    txn::compare_results_are_correct_for_every_target_and_operator,
    txn::compare_on_missing_key_uses_zeros_and_no_value,
    txn::a_compare_over_a_range_must_hold_for_every_key,
    txn::operations_see_the_changes_before_them_and_share_one_revision,
    txn::a_range_is_deleted_inside_a_txn,
    txn::nested_compares_are_decided_before_the_first_change,
    txn::a_txn_that_changes_nothing_uses_no_revision,
    txn::puts_can_keep_the_value_or_the_lease,
    limits::txn_accepts_128_operations_but_not_129,
    limits::one_txn_must_not_change_a_key_twice,
    limits::a_request_above_1_5_mib_is_refused,
    limits::malformed_requests_are_refused_with_error_text_of_etcd,
    range::prefix_is_paged_at_fixed_revision_during_writes,
    range::every_sort_target_and_order_with_a_limit,
    range::filters_by_revision_keep_the_count_of_the_whole_range,
    range::keys_only_count_only_and_open_ends,
    range::future_and_compacted_revisions_are_refused,
    range::deleted_key_starts_again_with_version_one,
    sequence::fifty_concurrent_creators_get_distinct_sequential_keys,
    watch::watch_from_past_revision_returns_every_event_once_and_in_order,
    watch::events_of_a_txn_arrive_in_one_message,
    watch::filters_and_previous_values,
    watch::several_watches_share_a_stream_and_one_is_cancelled,
    watch::requested_progress_arrives_after_all_earlier_events,
    watch::progress_is_reported_periodically,
    watch::watch_below_compacted_revision_is_cancelled_with_that_revision,
    watch::open_watch_survives_compaction,
    watch::large_messages_are_split_when_allowed,
    lease::expired_lease_deletes_its_keys_in_one_revision,
    lease::a_renewed_lease_stays,
    lease::revoked_lease_deletes_its_keys_at_once,
    lease::put_with_expired_lease_is_refused_and_changes_nothing,
    lease::key_is_attached_to_lease_of_its_last_put,
    lease::grants_are_checked,
    restart::acknowledged_changes_survive_restart,
];
