//! The topics that the members of a classic group subscribe to.

use std::collections::BTreeSet;

use ketcd_protocol::messages::consumer_protocol;

use super::{CONSUMER, ClassicGroup};
use crate::group::command::Name;

impl ClassicGroup {
    /// The topics of the generation. `None` if the members are not consumers, if no protocol is chosen, or if
    /// the metadata of a member cannot be parsed (Kafka's `computeSubscribedTopics`).
    pub(super) fn read_topics(&self) -> Option<BTreeSet<Name>> {
        if self.protocol_type.as_deref() != Some(CONSUMER) {
            return None;
        }
        let mut topics = BTreeSet::new();
        if self.members.is_empty() {
            return Some(topics);
        }
        let protocol = self.protocol.as_deref()?;
        for member in self.members.values() {
            topics.extend(consumer_protocol::subscribed_topics(&member.metadata(Some(protocol))).ok()?);
        }
        Some(topics)
    }
}
