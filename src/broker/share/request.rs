//! One ShareFetch or ShareAcknowledge: it enters its session, applies its acknowledgements, and waits for records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::loaded::{Loaded, NO_STATE, Unstored};
use super::read::Taking;
use super::sessions::{Held, Session, ShareConnection};
use crate::broker::Broker;
use crate::broker::access::Rights;
use crate::broker::fetch::FetchError;
use crate::broker::partitions::PartitionId;
use crate::coordinator::group::command::Name;
use crate::coordinator::share::partition::{Acknowledgements, Acquisition, Step};
use crate::coordinator::share::progress::Outcome;
use crate::protocol::error::ErrorCode;
use crate::protocol::fetch_body::CurrentLeader;
use crate::protocol::share_fetch::{CLOSES, RECORD_LIMIT, ShareFetch, SharedRecords};
use crate::replication::Partition;
use crate::replication::watch::{FetchWatch, Readable, TopicKey};
use crate::security::access::Operation;
use crate::telemetry::events;
use crate::telemetry::metrics::{self, Flow};

/// A checked request. A ShareAcknowledge has the form of a fetch without [`ShareRequest::limits`].
pub struct ShareRequest<'a> {
    /// Its group and its member.
    pub id: (Name, Name),
    pub request: &'a ShareFetch,
    pub limits: Option<Limits>,
    /// `None`: it may read every topic.
    pub rights: Option<&'a Rights>,
    pub connection: &'a ShareConnection,
}

/// The limits of a fetch, after those of the broker and of quotas.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub max_wait: Duration,
    pub max_bytes: usize,
}

/// The partitions of a response: those with acknowledgements, records or an error.
#[derive(Default)]
pub struct Answered {
    pub partitions: BTreeMap<PartitionId, SharedRecords>,
    pub lock_ms: i32,
    /// The size of the records.
    pub size_bytes: usize,
    records: i64,
}

impl Answered {
    fn partition(&mut self, id: PartitionId) -> &mut SharedRecords {
        self.partitions.entry(id).or_insert_with(|| SharedRecords { index: id.1, ..SharedRecords::default() })
    }

    /// As [`Answered::partition`], with the leader that `error` names.
    fn failed(&mut self, id: PartitionId, error: FetchError) -> &mut SharedRecords {
        let partition = self.partition(id);
        if let Some((leader, epoch)) = error.leader {
            partition.current_leader = CurrentLeader { leader_id: leader.get(), leader_epoch: epoch.get() };
        }
        partition
    }
}

/// A partition that this broker leads and the client may read, with its share partition.
type Opened = Result<(Arc<Partition>, Arc<Loaded>), FetchError>;

impl Broker {
    /// Errors: those of the session.
    pub async fn share(self: &Arc<Self>, asked: ShareRequest<'_>) -> Result<Answered, ErrorCode> {
        let mut ended = Vec::new();
        let entered = self.enter_share_session(
            asked.id.clone(),
            (asked.request, asked.limits.is_some()),
            asked.connection,
            &mut ended,
        );
        let mut answered = Answered::default();
        if let Ok(session) = &entered {
            answered.lock_ms = self.share_step(session).rules.lock_ms;
            self.acknowledge(&asked, session, &mut answered).await;
        }
        for session in &ended {
            self.release_records(session).await;
        }
        match (&entered, asked.limits) {
            (Ok(session), Some(limits))
                if asked.request.session_epoch != CLOSES && asked.request.max_records > 0 =>
            {
                self.wait_for_records(&asked, limits, session, &mut answered).await;
            }
            // Clients try again at once.
            (Err(ErrorCode::ShareSessionLimitReached), Some(limits)) => {
                self.fetches_end.run_until_cancelled(tokio::time::sleep(limits.max_wait)).await;
            }
            _ => {}
        }
        entered.map(|_| answered)
    }

    /// A step of this session, now.
    pub(super) fn share_step(&self, session: &Session) -> Step {
        let rules =
            self.broker_config().groups.share.delivery_rules(self.image().group_config(&session.group));
        Step { holder: session.holder, now_ms: self.clock.elapsed_ms(), rules }
    }

    /// Loads share partitions concurrently.
    async fn open_all(
        &self,
        asked: &ShareRequest<'_>,
        session: &Session,
        held: &[&Arc<Held>],
    ) -> Vec<Opened> {
        let rules = self.share_step(session).rules;
        let mut opening = Vec::with_capacity(held.len());
        for held in held {
            let may_read =
                asked.rights.is_none_or(|rights| rights.topic_by_id(Operation::Read, held.key.topic));
            opening.push(async move {
                if may_read {
                    self.load_share_partition(held, &rules).await
                } else {
                    Err(ErrorCode::TopicAuthorizationFailed.into())
                }
            });
        }
        join_all(opening).await
    }

    async fn acknowledge(&self, asked: &ShareRequest<'_>, session: &Session, answered: &mut Answered) {
        let (mut held, mut batches) = (Vec::new(), Vec::new());
        for (topic, partitions) in &asked.request.topics {
            for partition in partitions.iter().filter(|one| asked.limits.is_none() || !one.batches.is_empty())
            {
                if let Some(one) = session.partitions.get(&(*topic, partition.index)) {
                    held.push(one);
                    batches.push(&partition.batches);
                }
            }
        }
        let opened = self.open_all(asked, session, &held).await;
        let (step, mut unstored) = (self.share_step(session), Unstored::default());
        for ((held, batches), opened) in held.iter().zip(batches).zip(opened) {
            let id = (held.key.topic, held.key.index);
            let loaded = match opened {
                Ok((_, loaded)) => loaded,
                Err(error) => {
                    answered.failed(id, error).acknowledge_error = error.code;
                    continue;
                }
            };
            let applied = Acknowledgements::read(batches, asked.request.renews).and_then(|all| {
                loaded.step(&step, &mut unstored, |core| core.acknowledge(&step, &all)).map(|()| count(&all))
            });
            let partition = answered.partition(id);
            if let Err((error, message)) = applied {
                (partition.acknowledge_error, partition.acknowledge_message) =
                    (error, Some(message.to_owned()));
            }
        }
        for id in self.store_share_partitions(unstored).await {
            answered.partition(id).acknowledge_error = NO_STATE;
        }
    }

    /// Ends with the first records, or an error that the member has not been told yet.
    async fn wait_for_records(
        &self,
        asked: &ShareRequest<'_>,
        limits: Limits,
        session: &Session,
        answered: &mut Answered,
    ) {
        let mut held: Vec<&Arc<Held>> = session.partitions.values().filter(|held| held.is_fetched).collect();
        // Each request begins with another partition, so that none waits for a busy one.
        let first = usize::try_from(asked.request.session_epoch).unwrap_or(0).checked_rem(held.len());
        held.rotate_left(first.unwrap_or(0));
        let deadline = tokio::time::Instant::now() + limits.max_wait;
        // Only a request that has to wait watches its partitions.
        let mut watch: Option<Arc<FetchWatch>> = None;
        while !session.ended.is_cancelled() {
            let is_over = tokio::time::Instant::now() >= deadline || self.fetches_end.is_cancelled();
            let mut opened = self.open_all(asked, session, &held).await;
            if let Some(watch) = &watch {
                for (partition, loaded) in opened.iter().flatten() {
                    let key = (TopicKey::Id(partition.topic_id()), partition.name().partition);
                    partition.watch(watch, &key);
                    loaded.watches.add(watch, &key);
                }
            }
            let min_bytes = if is_over { 0 } else { usize::try_from(asked.request.min_bytes).unwrap_or(0) };
            self.acquire(
                asked.request,
                (min_bytes.min(limits.max_bytes), limits.max_bytes),
                session,
                &mut opened,
                answered,
            )
            .await;
            let mut has_news = false;
            for (held, opened) in held.iter().zip(&opened) {
                let error = opened.as_ref().map_or_else(|error| error.code, |_| ErrorCode::None);
                has_news |= held.note(error) && !error.is_none();
            }
            if is_over || has_news || answered.records > 0 {
                for (held, error) in
                    held.iter().zip(opened).filter_map(|(held, opened)| Some((held, opened.err()?)))
                {
                    answered.failed((held.key.topic, held.key.index), error).error = error.code;
                }
                return;
            }
            let Some(watch) = &watch else {
                watch = Some(FetchWatch::new(Readable::Committed));
                continue;
            };
            let expiries =
                opened.iter().flatten().filter_map(|(_, loaded)| loaded.look(|core| core.next_expiry_ms()));
            let until_expiry =
                expiries.min().map(|at_ms| u64::try_from(at_ms - self.clock.elapsed_ms()).unwrap_or(0));
            let wake_at = until_expiry
                .map_or(deadline, |ms| deadline.min(tokio::time::Instant::now() + Duration::from_millis(ms)));
            tokio::select! {
                () = watch.woken() => {}
                () = tokio::time::sleep_until(wake_at) => {}
                () = session.ended.cancelled() => {}
                () = self.fetches_end.cancelled() => {}
            }
        }
    }

    /// Acquires records in the order of `opened`, if at least `min_bytes` are available. A partition that fails gets its error there.
    async fn acquire(
        &self,
        request: &ShareFetch,
        (min_bytes, max_bytes): (usize, usize),
        session: &Session,
        opened: &mut [Opened],
        answered: &mut Answered,
    ) {
        let (step, mut unstored) = (self.share_step(session), Unstored::default());
        let taking = |records: i64, bytes: usize| {
            let wanted = i64::from(request.max_records) - records;
            let acquisition =
                Acquisition::new(wanted, request.acquire_mode != RECORD_LIMIT, request.batch_size.into());
            Taking::new(acquisition, max_bytes.saturating_sub(bytes), bytes == 0)
        };
        let mut lacking_bytes = if min_bytes > 1 { min_bytes } else { 0 };
        for (partition, loaded) in opened.iter().flatten() {
            if lacking_bytes > 0 {
                let available = taking(0, 0)
                    .available_bytes(partition, loaded, &step, &mut unstored, lacking_bytes)
                    .await;
                // An error is found again below.
                lacking_bytes = available.map_or(0, |available| lacking_bytes.saturating_sub(available));
            }
        }
        let (mut taken, mut records, mut bytes) = (Vec::new(), 0, 0);
        for opened in opened.iter_mut() {
            let (Ok((partition, loaded)), 0) = (&*opened, lacking_bytes) else { continue };
            let mut taking = taking(records, bytes);
            match taking.take(partition, loaded, &step, &mut unstored).await {
                // What is acquired is delivered: the next fetch finds the error again.
                _ if taking.size_bytes > 0 => {
                    (records, bytes) = (records + taking.acquisition.count(), bytes + taking.size_bytes);
                    taken.push((Arc::clone(partition), taking));
                }
                Ok(()) => {}
                Err(error) => *opened = Err(error),
            }
        }
        let failed = self.store_share_partitions(unstored).await;
        for (partition, taking) in taken {
            if !failed.contains(&(partition.topic_id(), partition.name().partition)) {
                deliver(&partition, taking, answered);
            }
        }
    }
}

fn deliver(partition: &Partition, taking: Taking, answered: &mut Answered) {
    let records = taking.acquisition.count();
    answered.records += records;
    answered.size_bytes += taking.size_bytes;
    partition.traffic().fetched(taking.size_bytes);
    metrics::count(Flow::FetchedRecords, records.unsigned_abs());
    metrics::count(Flow::FetchedBytes, taking.size_bytes as u64);
    let answer = answered.partition((partition.topic_id(), partition.name().partition));
    (answer.records, answer.acquired) = (taking.records, taking.acquisition.acquired);
}

fn count(acknowledgements: &Acknowledgements) {
    events::SHARE_RECORDS_ACCEPTED.add(acknowledgements.count(Outcome::Acknowledged) as f64);
    events::SHARE_RECORDS_RELEASED.add(acknowledgements.count(Outcome::Unfinished) as f64);
    events::SHARE_RECORDS_REJECTED.add(acknowledgements.count(Outcome::Archived) as f64);
}
