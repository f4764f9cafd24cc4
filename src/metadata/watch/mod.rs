//! The feed: one full read, then one watch for the whole process, and a new image after every response.
//!
//! Watches are hints (rule E7): events are applied in revision order, events that are already applied are
//! ignored, and every few minutes the keys are compared with etcd ([`revisions`]).

pub(super) mod cell;
mod delivery;
pub(crate) mod error;
pub(super) mod load;
pub(super) mod responses;
mod restores;
mod revisions;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_client::WatchRequestSender;
use futures_util::future::{Fuse, FusedFuture as _, FutureExt as _};
use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{TopicId, task};
use ketcd_base::{debug, info, warn};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{MissedTickBehavior, interval_at, sleep};
use tokio_util::sync::CancellationToken;

use self::delivery::{Delivery, QUIET_MAX};
use self::error::{ReloadError, WatchError};
use self::load::Pages;
use self::responses::{Batch, End, Responses};
use self::revisions::KeyRevisions;
use super::context::EtcdContext;
use super::etcd::call_error::CallError;
use super::etcd::client::{Served, Watch};
use super::image::ClusterImage;
use super::image::apply::{Anomaly, Applied, KeyEvent, Loading, apply};
use super::keys::Key;
use super::options::MetadataOptions;
use super::outage::Traffic;
use super::restore::detection::{self, RestoreSigns};
use super::restore::last_write::LastWrite;
use super::restore::{continuity, history};
use super::state_file::StateFile;

/// Time between two attempts to reach etcd.
const RETRY: Duration = Duration::from_millis(300);
/// Time between two attempts while the state of etcd is refused.
const REFUSED_RETRY: Duration = Duration::from_secs(2);
/// Time between two writes of the highest revision seen.
const REMEMBER_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two checks whether the watch delivers what etcd has confirmed.
const DELIVERY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of keys whose errors are remembered as logged.
const LOGGED_MAX: usize = 1_000;
/// Number of entries of a full read that are applied before the task yields.
const ENTRIES_IN_STEP: usize = 256;

/// Maintains the image.
pub(super) struct ImageWatcher {
    context: EtcdContext,
    state_file: StateFile,
    closing: CancellationToken,
    options: MetadataOptions,
    /// Number of consecutive responses with an older state.
    suspicions: u32,
    /// Number of failed watches and full reads since a watch last caught up with etcd.
    failures: u32,
    /// The topics with an [`Anomaly::KeyOfTopicDeleted`], until the next full read is published.
    with_deleted_keys: BTreeSet<TopicId>,
    /// Errors that were already logged.
    logged: BTreeSet<String>,
    /// When all keys were last read.
    last_read: tokio::time::Instant,
    /// The lead of etcd's raft log at that time.
    raft_lead: Option<i64>,
    revisions: Arc<Mutex<KeyRevisions>>,
}

impl ImageWatcher {
    pub fn new(
        context: EtcdContext,
        options: MetadataOptions,
        state_file: StateFile,
        closing: CancellationToken,
    ) -> Self {
        Self {
            context,
            state_file,
            closing,
            options,
            suspicions: 0,
            failures: 0,
            with_deleted_keys: BTreeSet::new(),
            logged: BTreeSet::new(),
            last_read: tokio::time::Instant::now(),
            raft_lead: None,
            revisions: Arc::default(),
        }
    }

    /// Runs until shutdown. `ready` fires when the first image is published.
    pub async fn run(mut self, ready: oneshot::Sender<()>) {
        let closing = self.closing.clone();
        tokio::select! {
            biased;
            () = closing.cancelled() => {}
            () = self.follow_forever(ready) => {}
        }
        if self.context.cell.image().revision > 0 {
            self.state_file.update_soon(|_| ()).await;
        }
    }

    async fn follow_forever(&mut self, ready: oneshot::Sender<()>) {
        // What this broker has seen stays as it is while its start waits for an operator.
        let _ = self.context.session.registrations().wait_for(|epoch| epoch.get() > 0).await;
        let mut ready = Some(ready);
        loop {
            match self.reload().await {
                Ok(()) => {
                    if let Some(ready) = ready.take() {
                        let _ = ready.send(());
                    }
                    self.follow_until_reload().await;
                }
                Err(why) => {
                    debug!(%why, "the cluster's keys cannot be read");
                    let is_refused = self.context.session.is_refused();
                    // An etcd with the wrong state is not unreachable.
                    if is_refused || self.suspicions > 0 {
                        self.clear_failures();
                    } else {
                        self.note_failure(&format!("the cluster's keys cannot be read: {why}"));
                    }
                    self.context.cell.set_last_error(why.to_string());
                    if is_refused {
                        // Without its sender, the start fails.
                        ready = None;
                    }
                    sleep(if is_refused { REFUSED_RETRY } else { RETRY }).await;
                }
            }
        }
    }

    /// Reads all keys and publishes the image.
    async fn reload(&mut self) -> Result<(), ReloadError> {
        let (fresh, last_write) = self.read_all().await?;
        // Not the highest one: an operator may have accepted an older state.
        self.context.cell.confirmed.store(fresh.revision, Ordering::Release);
        self.state_file.note(&fresh, |state| {
            state.last_write = last_write;
            state.has_refused_rollback = false;
        });
        self.publish(Arc::new(fresh));
        Ok(())
    }

    /// Reads all keys until nothing has to be written about a restore.
    async fn read_all(&mut self) -> Result<(ClusterImage, Option<LastWrite>), ReloadError> {
        loop {
            let present = self.context.cell.image();
            // With many topics, this takes as long as the read.
            let state_dir = self.options.state_dir.clone();
            let copy =
                (present.revision == 0).then(|| task::spawn_blocking(move || detection::copy_in(&state_dir)));
            let (Applied { image, anomalies }, revisions, last_write) = self.load(&present).await?;
            let lead = self.context.connector.raft_lead().await?;
            let is_restored = self.is_restored(lead, image.raft_lead);
            let known = match copy {
                Some(copy) => {
                    let copy = copy.await?;
                    copy.map(|copy| Arc::new(history::to_compare(copy, &image, is_restored)))
                        .unwrap_or_default()
                }
                None => present,
            };
            // This broker may have written to the restored etcd already, at a revision that it has seen
            // before.
            let snapshot_end = lead.map_or(0, |lead| lead.snapshot_end(revisions.revisions(), 0));
            let signs = RestoreSigns { revision: image.revision, lead, snapshot_end };
            if self.follow_restore(&known, &image, signs).await? {
                continue;
            }
            if self.context.session.is_refused() {
                self.context.session.accept();
            }
            self.suspicions = 0;
            self.with_deleted_keys.clear();
            *self.revisions.lock() = revisions;
            self.last_read = tokio::time::Instant::now();
            self.raft_lead = lead.map(|lead| lead.at_least);
            self.report(anomalies);
            return Ok((image, last_write));
        }
    }

    /// Builds the image page by page: all entries together would need more memory than the image.
    async fn load(
        &self,
        known: &ClusterImage,
    ) -> Result<(Applied, KeyRevisions, Option<LastWrite>), CallError> {
        let mut pages = Pages::new(&self.context.connector, &self.context.keys, 0);
        let mut loading = Loading::new(&self.context.keys, known);
        let mut revisions = KeyRevisions::default();
        let mut last_write = None;
        let mut next = pages.next().await?;
        while let Some(page) = next {
            revisions.note(&page);
            LastWrite::note(&mut last_write, &self.context.keys, &page);
            // The page is applied in steps, so that the request for the next page is sent and etcd works on
            // it meanwhile.
            let add = async {
                let mut entries = page.into_iter().peekable();
                while entries.peek().is_some() {
                    loading.add(entries.by_ref().take(ENTRIES_IN_STEP));
                    tokio::task::yield_now().await;
                }
            };
            next = tokio::join!(pages.next(), add).0?;
        }
        revisions.revision = pages.revision;
        Ok((loading.finish(pages.revision), revisions, last_write))
    }

    async fn follow_until_reload(&mut self) {
        loop {
            let generation = self.context.connector.generation();
            match self.follow().await {
                End::Reload(why) => {
                    info!(why, "reading the cluster's keys again");
                    self.context.counters.lock().resyncs += 1;
                    return;
                }
                End::Stream(why) => {
                    debug!(%why, "watch ended");
                    self.note_failure(&format!("the watch fails: {why}"));
                    // Connects to the next endpoint, if there are several. Other calls may have done that
                    // already.
                    self.context.connector.failed(generation);
                    // Wakes the supervisor, so that it detects an outage before its next renewal.
                    self.context.session.wake.notify_one();
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// One failure is no outage: the next endpoint may work.
    fn note_failure(&mut self, why: &str) {
        self.failures = self.failures.saturating_add(1);
        if self.failures > 1 {
            self.context.session.note_unreachable(Traffic::Watch, why);
        }
    }

    fn clear_failures(&mut self) {
        if std::mem::take(&mut self.failures) > 0 {
            self.context.session.note_reachable(Traffic::Watch);
        }
    }

    /// Watches from the revision of the image until the stream ends.
    async fn follow(&mut self) -> End {
        let start = self.context.cell.image().events_revision + 1;
        match self.context.connector.watch(&self.context.keys, start).await {
            // The stream may have ended because etcd was restored, and the changes that it lacks now are no
            // events.
            Ok(watch) => match self.revision_unless_restored().await {
                Ok(None) => End::Reload("etcd was restored from a backup, or has another cluster"),
                Ok(Some(reached)) => self.consume(watch, start, reached).await,
                Err(error) => End::Stream(error.into()),
            },
            Err(error) if error.is_compacted() => End::Reload("the revision to watch from is compacted"),
            Err(error) => End::Stream(error.into()),
        }
    }

    /// Applies the events of a watch from the revision `start`. `reached` is a revision that etcd has.
    async fn consume(&mut self, watch: Served<Watch>, start: i64, mut reached: i64) -> End {
        let (mut requests, mut responses) = Responses::split(watch.response, start);
        let mut delivery = Delivery::after(start - 1);
        let cell = Arc::clone(&self.context.cell);
        let session = Arc::clone(&self.context.session);
        // The interval counts from the last full read, not from the start of this stream: streams may keep
        // ending early.
        let mut resync =
            interval_at(self.last_read + self.options.resync_interval, self.options.resync_interval);
        let mut remember = interval_at(tokio::time::Instant::now() + REMEMBER_INTERVAL, REMEMBER_INTERVAL);
        let mut delivers = interval_at(tokio::time::Instant::now() + DELIVERY_INTERVAL, DELIVERY_INTERVAL);
        let mut quiet = interval_at(tokio::time::Instant::now() + QUIET_MAX, QUIET_MAX);
        for timer in [&mut resync, &mut remember, &mut delivers, &mut quiet] {
            timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        }
        let context = self.context.clone();
        let revisions = Arc::clone(&self.revisions);
        let mut comparison = pin!(Fuse::terminated());
        let mut question = pin!(Fuse::terminated());
        loop {
            if !delivery.is_behind(reached) {
                self.clear_failures();
            }

            tokio::select! {
                biased;
                batch = responses.next() => match batch {
                    Ok(Batch { events, progress }) => {
                        if let Err(why) = delivery::confirm_deletions(&context, &events).await {
                            return End::Stream(why);
                        }
                        let last = events.last().map_or(0, |last| last.mod_revision);
                        delivery.received(last.max(progress));
                        quiet.reset();
                        if !self.advance(&events, progress) {
                            return End::Reload("the metadata was restored from a backup, or deleted");
                        }
                    }
                    Err(end) => return end,
                },
                () = cell.nudge.notified() => {
                    if let Err(error) = requests.request_progress().await {
                        return End::Stream(error.into());
                    }
                }
                // The image stays as it is until etcd has proved that it has this state.
                () = session.refusals.notified() => if session.is_refused() {
                    return End::Reload("the state of etcd was refused");
                },
                _ = resync.tick(), if comparison.is_terminated() => {
                    comparison.set(revisions::differences(&context, &revisions).fuse());
                }
                found = &mut comparison, if !comparison.is_terminated() => match found {
                    Ok(found) => {
                        self.count_comparison(found);
                        if found > 0 && !mutated(Mutation::E7NoResync) {
                            warn!(entries = found, "the watch has missed changes");
                            return End::Reload("the watch has missed changes");
                        }
                    }
                    Err(why) => debug!(%why, "the periodic comparison was skipped"),
                },
                _ = quiet.tick(), if question.is_terminated() => {
                    question.set(delivery::ask_revision(&context, &watch.connection).fuse());
                }
                response = &mut question, if !question.is_terminated() => match response {
                    Ok(revision) => reached = revision.unwrap_or(reached),
                    Err(why) => return End::Stream(why),
                },
                _ = remember.tick() => self.state_file.update_soon(|_| ()).await,
                _ = delivers.tick() => {
                    if !self.state_file.has_last_write() {
                        remember.reset_immediately();
                    }
                    if let Err(why) = self.check_delivery(&mut delivery, &mut requests, reached).await {
                        return End::Stream(why);
                    }
                    // The events that blocked the last connection may block this one too.
                    if self.failures > 0 {
                        quiet.reset_immediately();
                    }
                }
            }
        }
    }

    /// Fails if the watch does not deliver what etcd has confirmed.
    async fn check_delivery(
        &self,
        delivery: &mut Delivery,
        requests: &mut WatchRequestSender,
        reached: i64,
    ) -> Result<(), WatchError> {
        let confirmed = self.context.cell.confirmed.load(Ordering::Acquire).max(reached);
        let limit = delivery::silence_limit(self.context.connector.response_time().recent(), self.failures);
        if delivery.is_stuck(confirmed, tokio::time::Instant::now(), limit) {
            warn!(revision = confirmed, "the watch does not deliver the changes of etcd: it is opened again");
            return Err(WatchError::Stuck);
        }
        if delivery.is_behind(confirmed) {
            // There may be no event for this cluster at that revision.
            requests.request_progress().await?;
        }
        Ok(())
    }

    /// Publishes one new image for one batch of events. Returns false instead if they begin a restore, or
    /// delete keys that brokers never delete.
    fn advance(&mut self, events: &[KeyEvent], progress: i64) -> bool {
        let known = self.context.cell.image();
        if events.is_empty() && progress <= known.revision {
            return true;
        }

        let mut revisions = self.revisions.lock();
        revisions.note(events.iter().filter(|event| event.mod_revision > known.events_revision));
        let Applied { image, anomalies } = apply(&self.context.keys, &known, events, progress);
        revisions.revision = image.revision;
        drop(revisions);

        self.report(anomalies);
        if continuity::is_in_doubt(&known, &image) || !self.with_deleted_keys.is_empty() {
            return false;
        }

        self.state_file
            .note(&image, |state| LastWrite::note(&mut state.last_write, &self.context.keys, events));
        self.publish(Arc::new(image));
        true
    }

    fn count_comparison(&mut self, differences: usize) {
        self.last_read = tokio::time::Instant::now();
        let mut counters = self.context.counters.lock();
        counters.resyncs += 1;
        counters.divergences += differences as u64;
    }

    fn publish(&self, image: Arc<ClusterImage>) {
        self.context.counters.lock().images += 1;
        self.context.cell.publish(Arc::clone(&image));
        self.context.session.observe(&image);
    }

    /// Counts the anomalies. Logs each unreadable entry once.
    fn report(&mut self, anomalies: Vec<Anomaly>) {
        for anomaly in anomalies {
            match anomaly {
                Anomaly::AlreadyApplied { events } => {
                    debug!(events, "events that are already applied are ignored")
                }
                Anomaly::StalePartition { topic, partition } => {
                    // The image does not have what etcd has.
                    self.revisions.lock().take(&self.context.keys.bytes(&Key::Partition(topic, partition)));
                    debug!(%topic, partition, "older partition state ignored");
                }
                Anomaly::KeyOfTopicDeleted(topic) => self.with_deleted_keys.extend([topic]),
                Anomaly::UnknownKey(error) => self.unreadable(&error.to_string()),
                Anomaly::UnreadableValue { key, mod_revision, error } => {
                    self.unreadable(&format!("{key} at revision {mod_revision}: {error}"));
                }
                Anomaly::OrphanPartition { topic, partition } => {
                    let what = format!("record of partition {partition} of topic {topic}, which has none");
                    self.unreadable(&what);
                }
            }
        }
    }

    fn unreadable(&mut self, what: &str) {
        self.context.counters.lock().unreadable += 1;
        if self.logged.len() >= LOGGED_MAX {
            self.logged.clear();
        }
        if self.logged.insert(what.to_owned()) {
            warn!(what, "skipped an unreadable key in etcd");
        }
    }
}
