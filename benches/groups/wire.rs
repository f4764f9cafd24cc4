//! Shared code of the group benches: names, and requests that retry until the coordinator is available.

use std::time::Duration;

use harness::TIMEOUT;
use ketcd::client::messages::{FindCoordinatorRequest, GroupId, TopicName};
use ketcd::client::{BrokerConn, StrBytes};

/// The topic that groups read.
pub const TOPIC: &str = "bench-topic";
/// Retriable coordinator errors: load in progress, not available, not coordinator.
const RETRIABLE_ERRORS: [i16; 3] = [14, 15, 16];

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn group(name: &str) -> GroupId {
    GroupId(text(name))
}

pub fn topic() -> TopicName {
    TopicName(text(TOPIC))
}

/// Whether an error is retriable.
pub fn passes(error_code: i16) -> bool {
    RETRIABLE_ERRORS.contains(&error_code)
}

/// Requests the coordinator until there is one: the first request creates its topic.
pub async fn find_coordinator(peer: &mut BrokerConn) {
    loop {
        let request =
            FindCoordinatorRequest::default().with_key_type(0).with_coordinator_keys(vec![text("any")]);
        let response = peer.call_within(&request, 4, TIMEOUT).await.expect("an answer");
        if response.coordinators.first().is_some_and(|found| found.error_code == 0) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
