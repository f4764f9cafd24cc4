//! Keeps new partitions within `max.broker.partitions`, also if many are created at once.
//!
//! The image lacks the partitions that are on their way to etcd, so each creation reserves room for its
//! replicas until the image shows its outcome. Only the replicas in the image make a creation fail. A
//! creation that lacks room because of reservations waits for them, because they may fail, or may be for the
//! same topic.
//!
//! For example, the limit is 100, and a request has two topics of 60 partitions. The first topic reserves 60.
//! The second topic waits, and is refused when the first one is in the image.
//!
//! A broker knows only its own reservations. To count the reservations of other brokers, all creations in the
//! cluster would have to take turns in etcd.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{BrokerId, task};
use ketcd_metadata::MetadataError;
use ketcd_protocol::error::ErrorCode;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::BrokerContext;
use crate::errors::ApiError;

/// How long a creation waits for other reservations even if its request has no time left. A client that sends
/// the timeout 0 still expects its topics to be created.
const WAIT_MIN: Duration = Duration::from_secs(2);
/// The pause between two attempts to learn the outcome of a creation from etcd.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(250);

/// For each broker, a number of replicas that are not in the image.
#[derive(Debug, Clone, Default)]
pub struct NewReplicas(BTreeMap<BrokerId, usize>);

impl NewReplicas {
    pub(super) fn of(assignment: &[Vec<BrokerId>]) -> Self {
        let mut counts = BTreeMap::new();
        for broker in assignment.iter().flatten() {
            *counts.entry(*broker).or_default() += 1;
        }
        Self(counts)
    }

    fn add(&mut self, other: &Self) {
        for (broker, count) in &other.0 {
            *self.0.entry(*broker).or_default() += count;
        }
    }

    fn subtract(&mut self, other: &Self) {
        for (broker, count) in &other.0 {
            self.0.entry(*broker).and_modify(|total| *total -= count);
        }
        self.0.retain(|_, count| *count > 0);
    }
}

/// The reservations of this broker. All requests share them.
#[derive(Clone)]
pub struct ReplicaLimit {
    cx: Arc<BrokerContext>,
    /// The sum of all reservations. The image must be read while this value is locked: an earlier image may
    /// lack a creation whose reservation has ended since.
    reserved: watch::Sender<NewReplicas>,
}

impl ReplicaLimit {
    pub fn new(cx: Arc<BrokerContext>) -> Self {
        Self { cx, reserved: watch::Sender::default() }
    }

    /// Reserves room for `added`. Returns `None` if other reservations have that room: the caller then calls
    /// [`Self::wait_for_others`], and tries again.
    pub fn reserve(&self, added: &NewReplicas) -> Result<Option<Reservation>, ApiError> {
        let mut fits = Ok(false);
        self.reserved.send_if_modified(|reserved| {
            fits = self.fits(added, reserved);
            if matches!(fits, Ok(true)) {
                reserved.add(added);
            }
            // Only the end of a reservation has to wake the creations that wait.
            false
        });

        Ok(fits?.then(|| Reservation { limit: self.clone(), replicas: added.clone() }))
    }

    /// Reserves room for `added`, even if that exceeds the limit.
    pub fn reserve_regardless(&self, added: &NewReplicas) -> Reservation {
        self.reserved.send_modify(|reserved| reserved.add(added));
        Reservation { limit: self.clone(), replicas: added.clone() }
    }

    /// Waits until it no longer depends on other creations whether `added` fits. If that takes too long,
    /// their reservations count, and `added` is refused.
    pub async fn wait_for_others(&self, added: &NewReplicas, deadline: Instant) -> Result<(), ApiError> {
        let mut reserved = self.reserved.subscribe();
        let is_decided = reserved.wait_for(|reserved| !matches!(self.fits(added, reserved), Ok(false)));
        if tokio::time::timeout_at(deadline.max(Instant::now() + WAIT_MIN), is_decided).await.is_ok() {
            return Ok(());
        }

        self.check(added, &self.reserved.borrow()).map_err(|ApiError { code, message }| {
            ApiError::new(code, format!("{message}; this counts partitions that are still being created"))
        })
    }

    /// Checks that `added` fits beside the replicas that a request has `validated` before, and adds it to
    /// them. A validation reserves nothing, so it never delays a creation.
    pub fn validate(&self, added: &NewReplicas, validated: &mut NewReplicas) -> Result<(), ApiError> {
        self.check(added, validated)?;
        validated.add(added);
        Ok(())
    }

    /// Whether `added` fits beside the `reserved` replicas. Fails if it would not fit without them either.
    fn fits(&self, added: &NewReplicas, reserved: &NewReplicas) -> Result<bool, ApiError> {
        if self.check(added, reserved).is_ok() {
            return Ok(true);
        }
        self.check(added, &NewReplicas::default()).map(|()| false)
    }

    /// Refuses `added` if one of its brokers would exceed the limit with it, with `others`, and with the
    /// replicas in the image.
    fn check(&self, added: &NewReplicas, others: &NewReplicas) -> Result<(), ApiError> {
        let most = self.cx.broker_config().max_broker_partitions;
        let mut present = self.cx.replica_counts.lock();
        let present = present.of(&self.cx.image());

        for (broker, count) in &added.0 {
            let partitions = count + present.get(broker).unwrap_or(&0) + others.0.get(broker).unwrap_or(&0);
            if partitions > most {
                let message = format!(
                    "broker {broker} would hold {partitions} partitions, more than \
                     max.broker.partitions={most} allows"
                );
                return Err(ApiError::new(ErrorCode::PolicyViolation, message));
            }
        }
        Ok(())
    }
}

/// The room for the replicas of one creation. Dropping this value gives the room back.
pub struct Reservation {
    limit: ReplicaLimit,
    replicas: NewReplicas,
}

impl Reservation {
    /// Runs `creation`, and keeps the room until the image shows its outcome. A task does that, because the
    /// creation goes on in etcd if the caller stops waiting.
    pub async fn hold_during(
        self,
        creation: impl Future<Output = Result<i64, MetadataError>> + Send + 'static,
    ) -> Result<i64, MetadataError> {
        let held = async move {
            let outcome = creation.await;
            if matches!(
                outcome,
                Err(MetadataError::UnknownOutcome { .. } | MetadataError::NotYetVisible { .. })
            ) {
                task::spawn(self.hold_until_image_is_current());
            } else {
                drop(self);
            }
            outcome
        };
        task::run_on(&Handle::current(), held).await.map_err(|_| MetadataError::Closed)?
    }

    async fn hold_until_image_is_current(self) {
        let cx = &self.limit.cx;
        let caught_up = async {
            while cx.metadata.catch_up().await.is_err() {
                tokio::time::sleep(CATCH_UP_PAUSE).await;
            }
        };
        cx.stopping.run_until_cancelled(caught_up).await;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.limit.reserved.send_modify(|reserved| reserved.subtract(&self.replicas));
    }
}
