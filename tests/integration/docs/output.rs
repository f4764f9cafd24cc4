//! What may differ between the output that a page shows and the output of the command.

use harness::manual::matches;

#[test]
fn ids_times_sizes_and_free_ports_may_differ() {
    let shown = "id hHM9KSKiRbCb_GKQ5pHrpw  at 2027-01-04T09:28:15.170Z  took 0.10 s  4 KiB  localhost:40123";
    let printed =
        "id -ak_9sQESIqeW_dRxgP8U- at 2028-11-30T23:00:00.001Z took 1m 2s 1.5 MiB localhost:33001\n";
    assert!(matches(shown, printed, false));
}

#[test]
fn other_numbers_differ_only_where_the_page_allows_it() {
    assert!(!matches("3 brokers at localhost:9092", "2 brokers at localhost:9092", false));
    assert!(!matches("3 brokers at localhost:9092", "3 brokers at localhost:9093", false));
    assert!(matches("leader 1  replicas 1,2,3", "leader 3  replicas 3,1,2", true));
    assert!(!matches("healthy  3 brokers", "NOT HEALTHY  3 brokers", true));
}

#[test]
fn only_three_dots_leave_lines_out() {
    assert!(matches("a\n...\nd\n...", "a\nb\nc\nd", false));
    assert!(!matches("a\n...\ne", "a\nb\nc\nd", false));
    assert!(!matches("a", "a\nb", false));
    assert!(!matches("a\nb", "a", false));
}
