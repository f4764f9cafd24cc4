//! The problems and warnings of the tiered partitions that this broker leads.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::broker::context::BrokerContext;
use crate::broker::context::health::LASTING;
use crate::client::reports::{ProblemKind, WarningKind};
use crate::metadata::image::{ClusterImage, SelectedTopics};
use crate::tier::{Failure, Status, TierError, TierLeader};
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
pub(super) async fn run(cx: &BrokerContext, of_bucket: &Mutex<Option<Failure>>) {
    let mut tiered = SelectedTopics::new(ClusterImage::is_tiered);
    loop {
        let image = cx.image();
        let mut led = Vec::new();
        for topic in tiered.of(&image).filter_map(|topic| cx.partitions.topic_by_id(topic.id)) {
            let leaders = topic.partitions().filter_map(|it| Some((it.name().clone(), it.tier()?.leader()?)));
            led.extend(leaders.map(|(name, leader)| Led { name, status: leader.status(), leader }));
        }
        cx.health.set_problem(ProblemKind::RemoteStorageFailing, failing(cx, &led, of_bucket.lock().clone()));
        cx.health.set_problem(ProblemKind::RemoteRecordsUnreadable, unreadable(&led));
        cx.health.set_lasting_warning(WarningKind::RemoteCopyBehind, behind(cx, &led));
        cx.health.set_lasting_warning(WarningKind::RemotePiecesMany, many_pieces(&led));
        cx.health.set_lasting_warning(WarningKind::RemoteStorageReadOnly, read_only(&image));
        drop((image, led));
        tokio::time::sleep(INTERVAL).await;
    }
}

fn failing(cx: &BrokerContext, led: &[Led], of_bucket: Option<Failure>) -> Found {
    let lasts = |failure: &&Failure| cx.clock.elapsed() >= failure.since + LASTING;
    let failed = led.iter().filter_map(|one| {
        let of_read =
            one.status.unreadable.iter().map(|(_, failure)| failure).filter(|it| !it.error.is_loss());
        Some((one, one.status.failure.iter().chain(of_read).find(lasts)?))
    });
    let failed: Vec<_> = failed.collect();
    // It says more than the failures that follow from it.
    let of_bucket = of_bucket.as_ref().filter(lasts);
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
    let (count, error) = (failed.len(), &of_bucket.unwrap_or(failure).error);
    let text = format!(
        "remote storage fails for {count} partitions, the first is {} ({error}){waiting}{}: {}",
        first.name,
        oldest(cx, failed.iter().map(|(one, _)| *one)),
        error.repair()
    );
    Some((count, text))
}

fn oldest<'a>(cx: &BrokerContext, partitions: impl Iterator<Item = &'a Led>) -> String {
    let Some(oldest_ms) = partitions.filter_map(|one| one.status.oldest_uncopied_ms).min() else {
        return String::new();
    };
    let age = Duration::from_secs(cx.clock.now_ms().saturating_sub(oldest_ms).max(0).unsigned_abs() / 1_000);
    format!("; the oldest record that is not copied is {} old", humantime::format_duration(age))
}

fn unreadable(led: &[Led]) -> Found {
    let mut lost = led.iter().filter_map(|Led { name, status, .. }| {
        let damaged = status.unreadable.clone().map(|(offsets, failure)| (offsets, failure.error));
        let gap = status.gap.clone().map(|gap| (gap.clone(), TierError::Gap(gap.end)));
        Some((name, damaged.filter(|(_, error)| error.is_loss()).or(gap)?))
    });
    let (name, (offsets, error)) = lost.next()?;
    let (count, TopicPartition { topic, partition }) = (lost.count() + 1, name);
    let text = format!(
        "records of {count} partitions cannot be read from the bucket, the first are {name} from offset {} ({error}): bring the object \
         back from a copy of the bucket, or give up these records and all earlier ones: ketcd topic trim {topic} --partition {partition} --before {}",
        offsets.start, offsets.end
    );
    Some((count, text))
}

fn behind(cx: &BrokerContext, led: &[Led]) -> Found {
    let store = &cx.broker_config().store;
    let limit = store.request_timeout.saturating_mul(BEHIND_TIMEOUTS).saturating_add(store.task_interval);
    let is_late = |(_, since)| cx.clock.elapsed().saturating_sub(since) > limit;
    let working = led.iter().filter(|one| one.status.failure.is_none());
    let behind: Vec<_> = working.filter(|one| one.status.backlog.is_some_and(is_late)).collect();
    let text = format!(
        "the copying of {} partitions to the bucket is behind, so their disks fill, the first is {}{}: look for a slow store, a low \
         remote.log.manager.copy.max.bytes.per.second, or a transaction that stays open",
        behind.len(),
        behind.first()?.name,
        oldest(cx, behind.iter().copied())
    );
    Some((behind.len(), text))
}

fn many_pieces(led: &[Led]) -> Found {
    let mut large =
        led.iter().filter(|one| one.leader.manifest().is_some_and(|it| it.pieces.len() >= PIECES_MAX));
    let (first, count) = (&large.next()?.name, large.count() + 1);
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
