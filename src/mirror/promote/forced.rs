//! The promotion of mirrors whose source is gone.
//!
//! No marker will end the transactions that are open in such a mirror, and they would stop every consumer
//! with `read_committed`. So they are aborted. That happens after the marks are removed, when no further
//! batch of the source can arrive, and it is repeated for a topic that has no mark any more.

use futures_util::future::LocalBoxFuture;
use ketcd_base::types::mirror::MIRRORED_PRODUCER_BIT;
use ketcd_operations::client::no_leader;
use ketcd_operations::client::offsets::{END, Isolation};
use ketcd_operations::prelude::*;
use ketcd_operations::txn::open::{OpenTransaction, abort, open_in};

use super::{remove_marks, wait_for_leaders};
use crate::clusters::TargetTopics;

/// Returns the names among `topics` that are mirrors, and fails if one of the topics never was a mirror.
pub async fn mirrors_among(target: &mut Cluster, topics: &[String]) -> Outcome<Vec<String>> {
    Ok(TargetTopics::named(target, topics).await?.mirrors.into_iter().map(|mirror| mirror.name).collect())
}

/// Promotes `topics` as they are. Returns the transactions of the source that it has aborted.
pub fn promote<'a>(
    target: &'a mut Cluster,
    topics: &'a [String],
) -> LocalBoxFuture<'a, Outcome<Vec<OpenTransaction>>> {
    Box::pin(async move {
        let found = TargetTopics::named(target, topics).await?;
        // A paused mirror may end with records of the target's own producers.
        let copies = found.mirrors.iter().filter(|mirror| !mirror.mark.is_paused);
        let copies: Vec<_> = copies.map(|mirror| mirror.topic.clone()).collect();
        // Only the source may have the records of the transactions that are aborted here.
        let ends = target.offsets_of(&copies, END, Isolation::ReadCommitted).await;
        let ends = ends.into_iter().filter_map(|(partition, end)| Some((partition, end.ok()?)));
        remove_marks(target, &found.mirrors, &ends.collect()).await?;
        wait_for_leaders(target, topics).await?;

        let mut aborted = Vec::new();
        let mut failure = None;
        for topic in topics {
            let ended =
                retry_with_failover(target.timeout, async || abort_all(target, topic, &mut aborted).await);
            failure = failure.or(ended.await.err());
        }
        let Some(error) = failure else { return Ok(aborted) };

        let cause = format!("the topics are promoted, but may have open transactions: {}", error.cause);
        Err(Error { cause, ..error }.help("repeat the command when all partitions have leaders"))
    })
}

/// Aborts the open transactions of the source in the topic `name`, and adds them to `aborted`.
async fn abort_all(target: &mut Cluster, name: &str, aborted: &mut Vec<OpenTransaction>) -> Outcome {
    let topic = target.topic(name).await?;
    let mut open = open_in(target, &topic).await?;
    open.retain(|transaction| transaction.producer_id & MIRRORED_PRODUCER_BIT != 0);
    for transaction in open {
        abort(target, &transaction).await.map_err(temporary_if_still_read_only)?;
        aborted.push(transaction);
    }

    match topic.partitions.iter().find(|partition| partition.leader_id.0 < 0) {
        Some(leaderless) => Err(no_leader(name, leaderless.partition_index)),
        None => Ok(()),
    }
}

/// A leader refuses the marker until it has applied the promotion to its log.
fn temporary_if_still_read_only(error: Error) -> Error {
    if error.is(ErrorCode::PolicyViolation) {
        return Error { kind: ErrorKind::Temporary, ..error };
    }
    error
}
