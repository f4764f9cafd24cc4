//! A client that keeps deleting the acknowledged records of a topic.

use ketcd_client::messages::DeleteRecordsRequest;
use ketcd_client::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};

use super::{Clients, Connections, Failure, Pace, name, succeeded};
use crate::history::{Topic, TopicKind};

pub async fn run(clients: &'static Clients, topic: Topic) {
    let mut connections = Connections::new(clients);
    while clients.topic(topic).is_some_and(|state| state.settings.kind != TopicKind::Compacted) {
        clients.await_cue(3000).await;
        // The audit needs the records, and a topic that has lost its only copy may use its offsets again.
        let may_purge = clients.pace.get() == Pace::Usual && clients.has_kept_offsets(topic);
        if may_purge && purge(&mut connections, topic).await.is_err() {
            connections.back_off().await;
        }
    }
}

async fn purge(connections: &mut Connections, topic: Topic) -> Result<(), Failure> {
    let ledger = &connections.clients.ledger;
    let before = ledger.borrow().latest(topic);
    let partitions = vec![DeleteRecordsPartition::default().with_offset(before)];
    let topics = vec![DeleteRecordsTopic::default().with_name(name(topic)).with_partitions(partitions)];
    let request = DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(10_000);

    let (leader, _) = connections.leader(topic)?;
    ledger.borrow_mut().request_trim(topic, before);
    succeeded(connections.call(leader, &request, 2).await?.topics[0].partitions[0].error_code)?;
    ledger.borrow_mut().confirm_trim(topic, before);
    Ok(())
}
