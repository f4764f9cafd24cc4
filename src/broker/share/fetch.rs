//! The fetch of a share session: it acquires records in its partitions, and waits if there are none.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::loaded::Steps;
use super::read::{Source, Taking};
use super::request::{Answered, Limits, ShareRequest};
use super::sessions::{Held, Session};
use crate::broker::Broker;
use crate::broker::fetch::FetchError;
use crate::coordinator::share::partition::{Acquisition, SharePartition};
use crate::protocol::error::ErrorCode;
use crate::protocol::share_fetch::RECORD_LIMIT;
use crate::replication::watch::{FetchWatch, Readable, TopicKey};
use crate::telemetry::metrics::{self, Flow};

pub(super) struct Fetch<'a> {
    broker: &'a Broker,
    asked: &'a ShareRequest<'a>,
    session: &'a Session,
    /// In the order in which they are read.
    held: Vec<&'a Held>,
    max_bytes: usize,
    deadline: Instant,
}

/// One for each of [`Fetch::held`].
type Sources = [Result<Source, FetchError>];

impl<'a> Fetch<'a> {
    pub fn new(
        broker: &'a Broker,
        asked: &'a ShareRequest<'a>,
        limits: Limits,
        session: &'a Session,
    ) -> Self {
        let mut held: Vec<&Held> =
            session.partitions.values().map(Arc::as_ref).filter(|held| held.is_fetched).collect();
        // Each request begins with another partition, so that none waits for a busy one.
        let first = usize::try_from(asked.request.session_epoch).unwrap_or(0).checked_rem(held.len());
        held.rotate_left(first.unwrap_or(0));
        let deadline = tokio::time::Instant::now() + limits.max_wait;
        Self { broker, asked, session, held, max_bytes: limits.max_bytes, deadline }
    }

    /// Ends with the first records, or with an error that is new to the member: it would fetch again at once after an old one.
    pub async fn run(self, answered: &mut Answered) {
        // Only a request that has to wait watches its partitions.
        let mut watch = None;
        while !self.session.ended.is_cancelled() {
            let is_over =
                tokio::time::Instant::now() >= self.deadline || self.broker.fetches_end.is_cancelled();
            let mut sources = self.broker.sources(self.asked, &self.held).await;
            watch.iter().for_each(|watch| self.watch(watch, &sources));
            let mut steps = self.broker.steps_of(self.session);
            let is_due = is_over || self.has_min_bytes(&sources, &mut steps).await;
            let taken = if is_due { self.acquire(&mut sources, &mut steps).await } else { Vec::new() };
            let failed = self.broker.store_steps(steps).await;
            for ((held, source), taking) in self.held.iter().zip(&sources).zip(taken) {
                if let Ok(source) = source
                    && taking.size_bytes > 0
                    && !failed.contains(&held.id())
                {
                    deliver(held, source, taking, answered);
                }
            }
            if self.has_new_error(&sources) || is_over || answered.records > 0 {
                return self.report_errors(&sources, answered);
            }
            match &watch {
                Some(watch) => self.wait(watch, &sources).await,
                None => watch = Some(FetchWatch::new(Readable::Committed)),
            }
        }
    }

    async fn has_min_bytes(&self, sources: &Sources, steps: &mut Steps) -> bool {
        let mut lacking = usize::try_from(self.asked.request.min_bytes).unwrap_or(0).min(self.max_bytes);
        if lacking <= 1 {
            return true;
        }
        for source in sources.iter().flatten() {
            if lacking > 0 {
                // After an error, the acquisition finds it again.
                lacking = source
                    .available_bytes(steps, lacking)
                    .await
                    .map_or(0, |bytes| lacking.saturating_sub(bytes));
            }
        }
        lacking == 0
    }

    /// What it gets from each source. One that fails is replaced by its error.
    async fn acquire(&self, sources: &mut Sources, steps: &mut Steps) -> Vec<Taking> {
        let request = self.asked.request;
        let (mut taken, mut wanted, mut bytes) = (Vec::new(), i64::from(request.max_records), 0);
        for place in sources {
            let acquisition =
                Acquisition::new(wanted, request.acquire_mode != RECORD_LIMIT, request.batch_size.into());
            let mut taking = Taking::new(acquisition, self.max_bytes.saturating_sub(bytes), bytes == 0);
            // What is acquired is delivered, also after an error: the next fetch finds that again.
            if let Ok(source) = place
                && let Err(error) = source.take(steps, &mut taking).await
                && taking.size_bytes == 0
            {
                *place = Err(error);
            }
            (wanted, bytes) = (wanted - taking.acquisition.count(), bytes + taking.size_bytes);
            taken.push(taking);
        }
        taken
    }

    fn has_new_error(&self, sources: &Sources) -> bool {
        let errors =
            sources.iter().map(|source| source.as_ref().map_or_else(|error| error.code, |_| ErrorCode::None));
        self.held.iter().zip(errors).filter(|(held, error)| held.note(*error) && !error.is_none()).count() > 0
    }

    fn report_errors(&self, sources: &Sources, answered: &mut Answered) {
        for (held, source) in self.held.iter().zip(sources) {
            if let Err(error) = source {
                answered.failed(held.id(), *error).error = error.code;
            }
        }
    }

    /// Lets `watch` wake up for new records, and for those that become available again.
    fn watch(&self, watch: &Arc<FetchWatch>, sources: &Sources) {
        for (held, source) in self.held.iter().zip(sources) {
            if let Ok(Source { partition, loaded }) = source {
                let key = (TopicKey::Id(held.key.topic), held.key.index);
                partition.watch(watch, &key);
                loaded.watches.add(watch, &key);
            }
        }
    }

    async fn wait(&self, watch: &FetchWatch, sources: &Sources) {
        let expiries =
            sources.iter().flatten().filter_map(|source| source.loaded.look(SharePartition::next_expiry_ms));
        let until_expiry =
            expiries.min().map(|at_ms| u64::try_from(at_ms - self.broker.clock.elapsed_ms()).unwrap_or(0));
        let expiry = until_expiry.map(|ms| tokio::time::Instant::now() + Duration::from_millis(ms));
        tokio::select! {
            () = watch.woken() => {}
            () = tokio::time::sleep_until(expiry.map_or(self.deadline, |expiry| expiry.min(self.deadline))) => {}
            () = self.session.ended.cancelled() => {}
            () = self.broker.fetches_end.cancelled() => {}
        }
    }
}

fn deliver(held: &Held, source: &Source, taking: Taking, answered: &mut Answered) {
    let records = taking.acquisition.count();
    answered.records += records;
    answered.size_bytes += taking.size_bytes;
    source.partition.traffic().fetched(taking.size_bytes);
    metrics::count(Flow::FetchedRecords, records.unsigned_abs());
    metrics::count(Flow::FetchedBytes, taking.size_bytes as u64);
    let answer = answered.partition(held.id());
    (answer.records, answer.acquired) = (taking.records, taking.acquisition.acquired);
}
