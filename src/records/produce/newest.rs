//! Finds out from its newest records whether a topic has schemas. Its subjects may have any name, or be in an
//! unknown registry.

use futures_util::future::LocalBoxFuture;
use ketcd_operations::client::start::Start;
use ketcd_operations::prelude::*;
use ketcd_schemas::Role;

use crate::format::RecordView;
use crate::reading::{Sink, TopicReader};

/// The offsets that are read of each partition. The last ones may be tombstones and the markers of
/// transactions.
const OFFSETS: i64 = 8;

/// What cannot be read counts as without a schema, so that a user who may only write can do that.
pub fn roles_with_schemas<'a>(
    cluster: &'a mut Cluster,
    topic: &'a MetadataResponseTopic,
) -> LocalBoxFuture<'a, Vec<Role>> {
    Box::pin(async move {
        let places = Start::Last(OFFSETS).resolve_available(cluster, topic, &[]).await.unwrap_or_default();
        let next = places.iter().map(|(partition, place)| (*partition, place.offset)).collect();
        let ends = places.iter().map(|(partition, place)| (*partition, place.end)).collect();

        let mut reader = TopicReader::new(topic.clone(), next, Some(ends), Roles(Vec::new()));
        if !reader.is_done() {
            let _ = reader.round(cluster).await;
        }
        reader.sink.0
    })
}

struct Roles(Vec<Role>);

impl Sink for Roles {
    const RESPONSE_BYTES: i32 = 1 << 20;

    fn is_full(&self) -> bool {
        false
    }

    fn gives_up(&mut self, _partition: i32, _error: &Error) -> bool {
        true
    }

    async fn take(&mut self, record: RecordView<'_>) -> Outcome {
        for role in [Role::Key, Role::Value] {
            if record.framed(role).is_some_and(|framed| !framed.may_be_integer) && !self.0.contains(&role) {
                self.0.push(role);
            }
        }
        Ok(())
    }
}
