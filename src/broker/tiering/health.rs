//! The problems and warnings of the tiered partitions that this broker leads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::TopicPartition;
use ketcd_base::types::words::{count, count_with_first};
use ketcd_client::reports::{Message, Problem, ProblemKind};
use ketcd_metadata::image::{ClusterImage, SelectedTopics};
use ketcd_tier::{Backlog, Loss, Status, Store, TierError, TierFailure, TierLeader, plan};
use parking_lot::Mutex;

use crate::context::BrokerContext;
use crate::context::health::LASTING;

const INTERVAL: Duration = Duration::from_secs(1);
/// A manifest with this many remote segments has about 5 MB.
const REMOTE_SEGMENTS_MAX: usize = 50_000;
/// Copying is behind when a sealed segment has waited for this many times
/// `remote.storage.request.timeout.ms`, and a round.
const BEHIND_TIMEOUTS: u32 = 4;

struct Led {
    name: TopicPartition,
    leader: Arc<TierLeader>,
    status: Status,
}

/// `of_bucket`: the failure of [`super::bucket`].
pub(super) async fn run(cx: &BrokerContext, store: &Store, of_bucket: &Mutex<Option<TierFailure>>) {
    let mut tiered = SelectedTopics::new(ClusterImage::is_tiered);
    loop {
        let image = cx.image();
        let mut led = Vec::new();
        for topic in tiered.of(&image).filter_map(|topic| cx.partitions.topic_by_id(topic.id)) {
            let leaders = topic.partitions().filter_map(|it| Some((it.name().clone(), it.tier()?.leader()?)));
            led.extend(leaders.map(|(name, leader)| Led { name, status: leader.status(), leader }));
        }

        // While a rolling restart adds the bucket, the controller may still lack it.
        let mut of_bucket = of_bucket.lock().clone().filter(|failure| lasts(cx, failure));
        let is_unmarked =
            of_bucket.take_if(|failure| matches!(failure.error, TierError::NotMarked)).is_some();

        let failing = failing(cx, &led, of_bucket).or_else(|| not_restored(cx, &image));
        cx.health.set(ProblemKind::RemoteStorageFailing, failing);
        cx.health.set(ProblemKind::RemoteStorageSetup, setup(store, is_unmarked));
        cx.health.set(ProblemKind::RemoteRecordsUnreadable, unreadable(&led));
        cx.health.set(ProblemKind::RemoteCopyBehind, behind(cx, &led));
        cx.health.set(ProblemKind::RemoteSegmentsMany, many_remote_segments(&led));
        cx.health.set(ProblemKind::RemoteStorageReadOnly, read_only(&image));

        drop((image, led));
        tokio::time::sleep(INTERVAL).await;
    }
}

fn lasts(cx: &BrokerContext, failure: &TierFailure) -> bool {
    cx.clock.moment() >= failure.since + LASTING
}

fn failing(cx: &BrokerContext, led: &[Led], of_bucket: Option<TierFailure>) -> Option<Problem> {
    let failed = led.iter().filter_map(|one| {
        let of_read =
            one.status.failed_read.iter().map(|read| &read.failure).filter(|it| !it.error.is_loss());
        Some((one, one.status.failure.iter().chain(of_read).find(|failure| lasts(cx, failure))?))
    });
    let failed: Vec<_> = failed.collect();
    let Some((first, failure)) = failed.first() else {
        return Some(unusable(&of_bucket?.error));
    };

    // The failure of the bucket says more than those that follow from it.
    let error = &of_bucket.as_ref().unwrap_or(failure).error;
    let repair = match first.leader.loss() {
        Some(loss) if error.is_loss() => repair_of(&first.name, &loss),
        _ => error.repair().to_owned(),
    };

    let mut consequence = "records are not copied to the bucket, or not read from it".to_owned();
    consequence += refusal(error);
    consequence += &oldest_uncopied(cx, failed.iter().map(|(one, _)| *one));
    let waiting = failed.iter().filter(|(one, _)| !one.leader.has_begun()).count();
    if waiting > 0 {
        consequence += &format!(
            ". {} cannot be served, because the local log may lack records of the bucket",
            count(waiting, "partition")
        );
    }

    let partitions = count_with_first(failed.len(), "partition", &first.name);
    let problem = Message {
        fact: &format!("remote storage fails for {partitions}: {error}"),
        consequence: &consequence,
        repair: &repair,
    }
    .of(ProblemKind::RemoteStorageFailing, failed.len());
    Some(problem)
}

fn unusable(error: &TierError) -> Problem {
    Message {
        fact: &format!("remote storage cannot be used ({error})"),
        consequence: &format!("tiered topics keep their records on the brokers' disks{}", refusal(error)),
        repair: error.repair(),
    }
    .of(ProblemKind::RemoteStorageFailing, 1)
}

/// A further sentence, if `error` makes leaders refuse appends.
const fn refusal(error: &TierError) -> &'static str {
    if error.refuses_appends() {
        ". Producers are refused, because the bucket may have used the next offsets"
    } else {
        ""
    }
}

/// A further sentence, if records wait to be copied.
fn oldest_uncopied<'a>(cx: &BrokerContext, partitions: impl Iterator<Item = &'a Led>) -> String {
    let Some(oldest_ms) = partitions.filter_map(|one| one.status.oldest_uncopied_ms).min() else {
        return String::new();
    };
    let age = Duration::from_secs(plan::age(oldest_ms, cx.clock.now_ms()).as_secs());
    format!(". The oldest record that is not copied is {} old", humantime::format_duration(age))
}

fn not_restored(cx: &BrokerContext, image: &ClusterImage) -> Option<Problem> {
    let named = cx.broker_config().store.backup_topics.iter().filter_map(|name| Some(image.topic(name)?.id));
    let topics: BTreeSet<_> = named.chain(image.restored_logs().map(|(topic, ..)| topic)).collect();
    let held: Vec<_> = topics.into_iter().filter_map(|topic| cx.partitions.topic_by_id(topic)).collect();

    let partitions = held.iter().flat_map(|topic| topic.partitions());
    let mut failed =
        partitions.filter(|partition| partition.stable_end().is_none()).filter_map(|partition| {
            partition.check_leader(None).ok()?;
            let failure = partition.log_restore()?.failure().filter(|failure| lasts(cx, failure))?;
            Some((partition, failure.error))
        });

    let (first, error) = failed.next()?;
    let count = failed.count() + 1;
    let mut repair = error.repair().to_owned();
    if matches!(error, TierError::Missing(_)) {
        repair += ". To go on without its records, delete the topic and create it again";
    }

    let problem = Message {
        fact: &format!(
            "no backup can be read for {}: {error}",
            count_with_first(count, "partition", first.name())
        ),
        consequence: "such a partition is not served until it has its backup",
        repair: &repair,
    }
    .of(ProblemKind::RemoteStorageFailing, count);
    Some(problem)
}

fn setup(store: &Store, is_unmarked: bool) -> Option<Problem> {
    let mut messages: Vec<String> = store.warnings().iter().map(ToString::to_string).collect();
    if is_unmarked {
        let message = Message {
            fact: "the controller does not have the bucket",
            consequence: "no broker uses it",
            repair: "give all brokers the same remote.storage.url",
        };
        messages.push(message.to_string());
    }
    if messages.is_empty() {
        return None;
    }

    Some(Problem {
        kind: ProblemKind::RemoteStorageSetup,
        count: messages.len() as u64,
        text: messages.join(" Also, "),
    })
}

/// A partition without a manifest is in [`failing`].
fn unreadable(led: &[Led]) -> Option<Problem> {
    let loaded = led.iter().filter(|one| one.leader.manifest().is_some());
    let mut lost = loaded.filter_map(|one| Some((&one.name, one.leader.loss()?)));
    let (name, loss) = lost.next()?;
    let count = lost.count() + 1;

    let partitions =
        count_with_first(count, "partition", format_args!("{name} from offset {}", loss.offsets.start));
    let problem = Message {
        fact: &format!("records of {partitions} cannot be read from the bucket: {}", loss.error),
        consequence: "consumers stop before them",
        repair: &repair_of(name, &loss),
    }
    .of(ProblemKind::RemoteRecordsUnreadable, count);
    Some(problem)
}

fn repair_of(TopicPartition { topic, partition }: &TopicPartition, Loss { offsets, error }: &Loss) -> String {
    if error.is_damaged_manifest() {
        return error.repair().to_owned();
    }

    let first = offsets.start.get();
    let last = first.max(offsets.end.get() - 1);
    let command = format!("ketcd topic trim {topic} --partition {partition} --unreadable {first}-{last}");
    let which = match error {
        TierError::Missing(name) | TierError::Damaged(name) if !name.ends_with(".base") => {
            "just the records that cannot be read"
        }
        _ => "the offsets that no manifest lists, whose objects stay in the bucket",
    };
    format!("{}. Or give up {which}: `{command}`", error.repair())
}

fn behind(cx: &BrokerContext, led: &[Led]) -> Option<Problem> {
    let store = &cx.broker_config().store;
    let limit = store.request_timeout.saturating_mul(BEHIND_TIMEOUTS).saturating_add(store.task_interval);
    let is_late = |backlog: Backlog| cx.clock.moment() - backlog.since > limit;
    let is_behind = |one: &&Led| {
        let has_backlog = one.status.failure.is_none() && one.status.backlog.is_some_and(is_late);
        has_backlog || one.leader.copy_lag() > one.leader.copy_lag_max().saturating_mul(2)
    };

    let behind: Vec<_> = led.iter().filter(is_behind).collect();
    let partitions = count_with_first(behind.len(), "partition", &behind.first()?.name);

    let problem = Message {
        fact: &format!(
            "the copying of {partitions} to the bucket is behind{}",
            oldest_uncopied(cx, behind.iter().copied())
        ),
        consequence: "the disks fill, and a restore would lack more records",
        repair: "look for a slow object store, a low remote.log.manager.copy.max.bytes.per.second, replicas \
            that are not in sync, or a transaction that stays open",
    }
    .of(ProblemKind::RemoteCopyBehind, behind.len());
    Some(problem)
}

fn many_remote_segments(led: &[Led]) -> Option<Problem> {
    let mut large = led.iter().filter(|one| {
        one.leader.manifest().is_some_and(|it| it.remote_segments.len() >= REMOTE_SEGMENTS_MAX)
    });
    let first = &large.next()?.name;
    let count = large.count() + 1;

    let partitions = count_with_first(count, "partition", first);
    let problem = Message {
        fact: &format!("{REMOTE_SEGMENTS_MAX} or more remote segments are listed for {partitions}"),
        consequence: "each new leader loads the list of all of them",
        repair: "raise segment.bytes and segment.ms, or lower the retention",
    }
    .of(ProblemKind::RemoteSegmentsMany, count);
    Some(problem)
}

fn read_only(image: &ClusterImage) -> Option<Problem> {
    if !image.is_store_read_only() {
        return None;
    }

    let problem = Message {
        fact: "this cluster is the rehearsal of a restore",
        consequence: "it reads the bucket, but copies and deletes no records of tiered topics",
        repair: "remove it when the rehearsal is over",
    }
    .of(ProblemKind::RemoteStorageReadOnly, 1);
    Some(problem)
}
