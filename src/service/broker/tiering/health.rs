//! The problems and warnings of the tiered partitions that this broker leads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::broker::context::BrokerContext;
use crate::broker::context::health::LASTING;
use crate::client::reports::{ProblemKind, WarningKind};
use crate::metadata::image::{ClusterImage, SelectedTopics};
use crate::tier::{Failure, Loss, Status, Store, TierError, TierLeader, plan};
use crate::types::TopicPartition;

const INTERVAL: Duration = Duration::from_secs(1);
/// A manifest with this many pieces has about 5 MB.
const PIECES_MAX: usize = 50_000;
/// Copying is behind when a sealed segment has waited for this many times `remote.storage.request.timeout.ms`, and a round.
const BEHIND_TIMEOUTS: u32 = 4;

/// How many partitions are affected, and the text.
type Found = Option<(usize, String)>;

struct Led {
    name: TopicPartition,
    leader: Arc<TierLeader>,
    status: Status,
}

/// `of_bucket`: the failure of [`super::bucket`].
pub(super) async fn run(cx: &BrokerContext, store: &Store, of_bucket: &Mutex<Option<Failure>>) {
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

        cx.health.set_problem(
            ProblemKind::RemoteStorageFailing,
            failing(cx, &led, of_bucket).or_else(|| not_restored(cx, &image)),
        );
        cx.health.set_warning(WarningKind::RemoteStorageSetup, setup(store, is_unmarked));
        cx.health.set_problem(ProblemKind::RemoteRecordsUnreadable, unreadable(&led));
        cx.health.set_lasting_warning(WarningKind::RemoteCopyBehind, behind(cx, &led));
        cx.health.set_lasting_warning(WarningKind::RemotePiecesMany, many_pieces(&led));
        cx.health.set_lasting_warning(WarningKind::RemoteStorageReadOnly, read_only(&image));
        drop((image, led));
        tokio::time::sleep(INTERVAL).await;
    }
}

fn lasts(cx: &BrokerContext, failure: &Failure) -> bool {
    cx.clock.elapsed() >= failure.since + LASTING
}

fn failing(cx: &BrokerContext, led: &[Led], of_bucket: Option<Failure>) -> Found {
    let failed = led.iter().filter_map(|one| {
        let of_read =
            one.status.failed_read.iter().map(|read| &read.failure).filter(|it| !it.error.is_loss());
        Some((one, one.status.failure.iter().chain(of_read).find(|failure| lasts(cx, failure))?))
    });
    let failed: Vec<_> = failed.collect();
    let Some((first, failure)) = failed.first() else {
        let error = &of_bucket?.error;
        return Some((1, format!("remote storage cannot be used ({error}): {}", error.repair())));
    };

    let waiting = match failed.iter().filter(|(one, _)| !one.leader.has_begun()).count() {
        0 => String::new(),
        count => {
            format!("; {count} of them are not served, because their logs may lack records of the bucket")
        }
    };
    // It says more than the failures that follow from it.
    let error = &of_bucket.as_ref().unwrap_or(failure).error;
    let repair = match first.leader.loss() {
        Some(loss) if error.is_loss() => repair_of(&first.name, &loss),
        _ => error.repair().to_owned(),
    };

    let count = failed.len();
    let text = format!(
        "remote storage fails for {count} partitions, the first is {} ({error}){waiting}{}: {repair}",
        first.name,
        oldest(cx, failed.iter().map(|(one, _)| *one)),
    );
    Some((count, text))
}

fn oldest<'a>(cx: &BrokerContext, partitions: impl Iterator<Item = &'a Led>) -> String {
    let Some(oldest_ms) = partitions.filter_map(|one| one.status.oldest_uncopied_ms).min() else {
        return String::new();
    };
    let age = Duration::from_secs(plan::age(oldest_ms, cx.clock.now_ms()).as_secs());
    format!("; the oldest record that is not copied is {} old", humantime::format_duration(age))
}

fn not_restored(cx: &BrokerContext, image: &ClusterImage) -> Found {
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
    let mut text = format!(
        "{count} partitions are not served until they have their backup, the first is {} ({error}): {}",
        first.name(),
        error.repair()
    );
    if matches!(error, TierError::Missing(_)) {
        text += "; to go on without its records, delete the topic and create it again";
    }
    Some((count, text))
}

fn setup(store: &Store, is_unmarked: bool) -> Found {
    let mut warnings = store.warnings();
    if is_unmarked {
        warnings.push("the bucket is not used until the controller has it too: give all brokers the same remote.storage.url".to_owned());
    }
    (!warnings.is_empty()).then(|| (warnings.len(), warnings.join("; ")))
}

/// A partition without a manifest is in [`failing`].
fn unreadable(led: &[Led]) -> Found {
    let loaded = led.iter().filter(|one| one.leader.manifest().is_some());
    let mut lost = loaded.filter_map(|one| Some((&one.name, one.leader.loss()?)));

    let (name, loss) = lost.next()?;
    let count = lost.count() + 1;
    let text = format!(
        "records of {count} partitions cannot be read from the bucket, the first are {name} from offset {} ({}): {}",
        loss.offsets.start,
        loss.error,
        repair_of(name, &loss)
    );
    Some((count, text))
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
    format!("{}, or give up {which}: {command}", error.repair())
}

fn behind(cx: &BrokerContext, led: &[Led]) -> Found {
    let store = &cx.broker_config().store;
    let limit = store.request_timeout.saturating_mul(BEHIND_TIMEOUTS).saturating_add(store.task_interval);
    let is_late = |(_, since)| cx.clock.elapsed().saturating_sub(since) > limit;
    let is_behind = |one: &&Led| {
        let has_backlog = one.status.failure.is_none() && one.status.backlog.is_some_and(is_late);
        has_backlog || one.leader.copy_lag() > one.leader.copy_lag_max().saturating_mul(2)
    };

    let behind: Vec<_> = led.iter().filter(is_behind).collect();
    let text = format!(
        "the copying of {} partitions to the bucket is behind, so their disks fill and a restore would lack more records, the first is \
         {}{}: look for a slow store, a low remote.log.manager.copy.max.bytes.per.second, replicas that are not in sync, \
         or a transaction that stays open",
        behind.len(),
        behind.first()?.name,
        oldest(cx, behind.iter().copied())
    );
    Some((behind.len(), text))
}

fn many_pieces(led: &[Led]) -> Found {
    let mut large =
        led.iter().filter(|one| one.leader.manifest().is_some_and(|it| it.pieces.len() >= PIECES_MAX));
    let first = &large.next()?.name;
    let count = large.count() + 1;
    let text = format!(
        "{count} partitions have {PIECES_MAX} or more pieces in the bucket, the first is {first}, and each new leader loads the list of all: \
         raise segment.bytes and segment.ms, or lower the retention"
    );
    Some((count, text))
}

fn read_only(image: &ClusterImage) -> Found {
    let text = "this cluster is the rehearsal of a restore: it reads the bucket, but copies and deletes no records of tiered topics";
    image.is_store_read_only().then(|| (1, text.to_owned()))
}
