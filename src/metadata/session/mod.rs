//! The broker's session: one lease, its registration, and their state, which every thread reads without
//! waiting.
//!
//! The supervisor ([`supervisor`]) runs on its own thread and writes [`Session`]; every thread reads it. A
//! lease shows liveness only (rule E5). This module decides when this broker must regard *itself* as fenced.

pub(super) mod old_brokers;
pub(super) mod probe;
pub(super) mod register;
mod renewals;
pub(super) mod supervisor;

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ketcd_base::types::{AtomicMoment, BrokerEpoch, BrokerId, Clock, ControllerEpoch, Failing, Moment};
use ketcd_base::{error, info, warn};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use super::error::MetadataError;
use super::image::ClusterImage;
use super::keys::BrokerImage;
use super::outage::{Outages, Traffic};

/// A snapshot of the session, for health reports, metrics and partition roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionState {
    pub broker_id: BrokerId,
    /// The current broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The lease of the registration.
    pub lease: i64,
    /// Whether etcd responds: to renewals, to other requests, and on the watch.
    pub reachable: bool,
    /// For how long etcd has not responded.
    pub outage: Option<Duration>,
    /// Why etcd does not respond, or why this broker refuses its responses.
    pub why: Option<String>,
    /// etcd has responded with a state that this broker does not accept, such as an empty or an older one.
    pub is_refused: bool,
    /// The deadline of the lease has passed, or the registration is gone: other brokers may treat this broker
    /// as dead.
    pub fenced: bool,
    /// Why the last attempt to register again has failed, although etcd responded.
    pub registration_error: Option<MetadataError>,
    /// Time left until the deadline of the lease.
    pub remaining: Duration,
    /// The controller epoch, if this broker is the controller.
    pub controller: Option<ControllerEpoch>,
}

impl SessionState {
    /// Whether this broker is the controller.
    pub const fn is_controller(&self) -> bool {
        self.controller.is_some()
    }
}

/// Ids of log directories of this broker that take no records or no new replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Directories {
    /// They take no records: they failed, or their disks are full.
    pub offline: Vec<Uuid>,
    /// They get no new replicas (`cordoned.log.dirs`, KIP-1066).
    pub cordoned: Vec<Uuid>,
}

/// The state that the supervisor maintains, readable from every thread.
#[derive(Default)]
pub(super) struct Session {
    clock: Clock,
    broker: OnceLock<BrokerId>,
    epoch: AtomicI64,
    /// See [`super::Metadata::previous_epoch_elsewhere`].
    pub previous_epoch_elsewhere: AtomicI64,
    lease: AtomicI64,
    /// `create_revision` of this broker's candidate key; 0 if it is not a candidate.
    candidacy: AtomicI64,
    /// The deadline of the lease.
    deadline: AtomicMoment,
    /// Epoch of a registration that is gone from etcd. Overrides every renewal of its lease.
    lost_epoch: AtomicI64,
    outages: Mutex<Outages>,
    registration_failure: Mutex<Failing<MetadataError>>,
    refusal: Mutex<Option<MetadataError>>,
    refused: AtomicBool,
    /// Wakes the feed after each refusal: only the feed can prove that etcd again has the state that this
    /// broker knows.
    pub refusals: Notify,
    data_may_be_lost: AtomicBool,
    /// See [`super::Metadata::is_after_restore`].
    after_restore: AtomicBool,
    /// The process stops gracefully: the lease is revoked. Otherwise the lease expires, as after a crash.
    pub graceful: AtomicBool,
    /// What the next registration contains, and the current one if no change is under way.
    pub registration: Mutex<BrokerImage>,
    /// The process is ending: it does not register again.
    last_registration: AtomicBool,
    registrations: watch::Sender<BrokerEpoch>,
    /// The watch may show the end of a key before the response to its creation arrives, and no later image
    /// need follow.
    newest_image: Mutex<Arc<ClusterImage>>,
    /// Wakes the supervisor before its next regular check.
    pub wake: Notify,
    /// See [`super::Metadata::resign_if_large_requests_fail`].
    pub large_requests_doubted: Notify,
    /// The session was given up for that reason. The next one begins when large requests work.
    awaits_large_requests: AtomicBool,
}

impl Session {
    pub fn new(clock: Clock, registration: BrokerImage, data_may_be_lost: bool) -> Self {
        Self {
            clock,
            lost_epoch: AtomicI64::new(-1),
            data_may_be_lost: AtomicBool::new(data_may_be_lost),
            registration: Mutex::new(registration),
            ..Self::default()
        }
    }

    pub fn broker(&self) -> Option<BrokerId> {
        self.broker.get().copied()
    }

    pub fn epoch(&self) -> BrokerEpoch {
        BrokerEpoch(self.epoch.load(Ordering::Acquire))
    }

    pub fn lease(&self) -> i64 {
        self.lease.load(Ordering::Acquire)
    }

    /// Receives the broker epoch of the newest registration of this process.
    pub fn registrations(&self) -> watch::Receiver<BrokerEpoch> {
        self.registrations.subscribe()
    }

    /// Whether the deadline has passed, the registration is gone, or the state of etcd was refused. Reads
    /// only atomics.
    #[inline]
    pub fn is_fenced(&self) -> bool {
        self.remaining().is_zero() || self.is_lost() || self.is_refused()
    }

    fn remaining(&self) -> Duration {
        self.deadline.get() - self.clock.moment()
    }

    /// Whether the current registration is gone from etcd.
    pub fn is_lost(&self) -> bool {
        self.lost_epoch.load(Ordering::Acquire) == self.epoch.load(Ordering::Acquire)
    }

    /// Stores a new registration.
    fn registered(&self, broker: BrokerId, epoch: BrokerEpoch, lease: i64, deadline: Moment) {
        self.broker.get_or_init(|| broker);
        self.registration_failure.lock().end();
        self.candidacy.store(0, Ordering::Release);
        self.lease.store(lease, Ordering::Release);
        self.epoch.store(epoch.get(), Ordering::Release);
        self.check_registration(&self.newest_image.lock());
        self.deadline.set(deadline);
        self.registrations.send_replace(epoch);
        self.note_reachable(Traffic::Lease);
    }

    fn note_failed_registration(&self, error: MetadataError) {
        if self.registration_failure.lock().note(error.clone(), self.clock.moment()) {
            error!(%error, "cannot register again, this broker stays fenced");
        }
    }

    /// Notes that the registration `epoch` is gone: the broker is fenced from now on.
    pub fn lose(&self, epoch: BrokerEpoch) {
        if epoch.get() > 0 && self.lost_epoch.swap(epoch.get(), Ordering::AcqRel) != epoch.get() {
            // The watch also reports a registration that this process ended itself: no warning then.
            if !self.graceful.load(Ordering::Acquire) && !self.is_last_registration() {
                warn!(broker_epoch = %epoch, "registration is gone from etcd, registering again");
            }
            self.wake.notify_one();
        }
    }

    /// Gives up the registration `epoch`, if it is the current one (rule L17).
    pub fn resign(&self, epoch: BrokerEpoch, why: &str) {
        if self.epoch() == epoch && self.lost_epoch.swap(epoch.get(), Ordering::AcqRel) != epoch.get() {
            warn!(broker_epoch = %epoch, why, "this broker revokes its lease, so that others take over");
            self.wake.notify_one();
        }
    }

    /// Notes that etcd responded.
    pub fn note_reachable(&self, traffic: Traffic) {
        let ended = self.outages.lock().works(traffic, self.clock.moment());
        if let Some(lasted) = ended {
            let outage_ms = u64::try_from(lasted.as_millis()).unwrap_or(u64::MAX);
            info!(outage_ms, "etcd is reachable again");
        }
    }

    /// Notes that etcd did not respond.
    pub fn note_unreachable(&self, traffic: Traffic, why: &str) {
        let begins = self.outages.lock().fails(traffic, why, self.clock.moment());
        if begins {
            warn!(why, "etcd is unreachable: requests are still served, metadata changes wait");
        }
    }

    /// Refuses the state of etcd, e.g. after a rollback. The broker stays fenced until an operator acts, or
    /// until [`Self::accept`].
    pub fn refuse(&self, error: MetadataError) {
        let mut refusal = self.refusal.lock();
        if refusal.as_ref() != Some(&error) {
            error!(%error, "refused the state of etcd: this broker is fenced");
            *refusal = Some(error);
        }
        self.refused.store(true, Ordering::Release);
        self.refusals.notify_one();
    }

    /// Notes that etcd has the state that this broker knows, for example because an endpoint belonged to
    /// another etcd for a while.
    pub fn accept(&self) {
        let mut refusal = self.refusal.lock();
        *refusal = None;
        self.refused.store(false, Ordering::Release);
        info!("etcd has the expected state again: this broker accepts it");
        self.wake.notify_one();
    }

    pub fn refusal(&self) -> Option<MetadataError> {
        self.refusal.lock().clone()
    }

    /// Whether the state of etcd is refused.
    pub fn is_refused(&self) -> bool {
        self.refused.load(Ordering::Acquire)
    }

    /// Fails immediately while etcd does not even respond to renewals. In any other outage, a small change
    /// may still succeed.
    pub fn check_reachable(&self) -> Result<(), MetadataError> {
        if let Some(error) = &*self.refusal.lock() {
            return Err(error.clone());
        }

        let outages = self.outages.lock();
        let Some(why) = outages.cause_of(Traffic::Lease) else { return Ok(()) };
        Err(MetadataError::Unreachable {
            why,
            since: outages.current(self.clock.moment()).unwrap_or_default(),
        })
    }

    /// Total time without a response, the current outage included.
    pub fn outage_total(&self) -> Duration {
        self.outages.lock().total(self.clock.moment())
    }

    /// Notes that data may have been lost: the next registration reports it.
    pub fn note_data_lost(&self) {
        self.data_may_be_lost.store(true, Ordering::Release);
    }

    /// Takes the note for a registration. If the registration fails, the caller notes it again. A note made
    /// in the meantime stays for the next one.
    fn take_data_lost(&self) -> bool {
        self.data_may_be_lost.swap(false, Ordering::AcqRel)
    }

    pub fn is_after_restore(&self) -> bool {
        self.after_restore.load(Ordering::Acquire)
    }

    pub fn set_after_restore(&self) {
        self.after_restore.store(true, Ordering::Release);
    }

    /// Notes that the process is ending: another broker may end its session, and no new registration begins.
    pub fn end_with_registration(&self) {
        self.last_registration.store(true, Ordering::Release);
    }

    /// Whether this process must not register again.
    pub fn is_last_registration(&self) -> bool {
        self.last_registration.load(Ordering::Acquire)
    }

    /// Lease and controller epoch of this broker's candidacy, as long as the current registration holds.
    pub fn candidacy(&self) -> Option<(i64, ControllerEpoch)> {
        let epoch = self.candidacy.load(Ordering::Acquire);
        (epoch > 0).then(|| (self.lease(), ControllerEpoch(epoch)))
    }

    /// Stores the `create_revision` of the candidate key under `lease`. Ignores a lease that is not the
    /// current one.
    fn set_candidacy(&self, lease: i64, create_revision: i64) {
        if self.lease() == lease {
            self.candidacy.store(create_revision, Ordering::Release);
            self.forget_lost_candidacy(&self.newest_image.lock());
        }
    }

    /// The controller epoch of this broker, if it is the controller in `image`.
    pub fn controller(&self, image: &ClusterImage) -> Option<ControllerEpoch> {
        let (_, mine) = self.candidacy()?;
        let (broker, epoch) = image.controller?;
        (Some(broker) == self.broker() && epoch == mine).then_some(epoch)
    }

    /// Compares a new image with the session. A deleted registration fences the broker even if its lease is
    /// renewed.
    pub fn observe(&self, image: &Arc<ClusterImage>) {
        let mut newest = self.newest_image.lock();
        *newest = Arc::clone(image);
        self.check_registration(&newest);
        if !self.is_lost() && self.forget_lost_candidacy(&newest) {
            self.wake.notify_one();
        }
    }

    fn check_registration(&self, image: &ClusterImage) {
        let Some(broker) = self.broker() else { return };
        let epoch = self.epoch();
        if image.revision >= epoch.get() && image.brokers.get(&broker).map(|live| live.epoch) != Some(epoch) {
            self.lose(epoch);
        }
    }

    /// Returns whether `image` shows that the candidacy has ended. The next renewal enters the election
    /// again.
    fn forget_lost_candidacy(&self, image: &ClusterImage) -> bool {
        let Some((lease, candidacy)) = self.candidacy() else { return false };
        // The exchange keeps a candidacy that was stored in the meantime.
        image.revision >= candidacy.get()
            && !image.candidates.contains_key(&lease)
            && self
                .candidacy
                .compare_exchange(candidacy.get(), 0, Ordering::AcqRel, Ordering::Acquire)
                .is_ok()
    }

    pub fn state(&self, image: &ClusterImage) -> SessionState {
        let refusal = self.refusal.lock().as_ref().map(ToString::to_string);
        let registration_error = self.registration_failure.lock().cause().cloned();
        let outages = self.outages.lock();
        let outage = outages.current(self.clock.moment());
        SessionState {
            broker_id: self.broker().unwrap_or(BrokerId(-1)),
            broker_epoch: self.epoch(),
            lease: self.lease(),
            reachable: outage.is_none(),
            outage,
            is_refused: refusal.is_some(),
            why: refusal.or_else(|| outages.cause()),
            fenced: self.is_fenced(),
            registration_error,
            remaining: self.remaining(),
            controller: self.controller(image),
        }
    }
}

/// The deadline of rule E6: the time just before the request was sent, plus the granted TTL, minus a margin
/// for clocks that differ.
fn deadline_of(sent: Moment, granted: Duration) -> Moment {
    let margin = Duration::from_millis(500).max(granted / 10);
    sent + granted.saturating_sub(margin)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::{BrokerImage, CandidateImage};

    fn registered(clock: &Clock) -> Session {
        let session = Session::new(clock.clone(), BrokerImage::default(), false);
        session.registered(
            BrokerId(1),
            BrokerEpoch(5),
            77,
            deadline_of(clock.moment(), Duration::from_secs(9)),
        );
        session
    }

    fn image(revision: i64, epoch: Option<i64>) -> Arc<ClusterImage> {
        let mut image = ClusterImage { revision, ..ClusterImage::default() };
        if let Some(epoch) = epoch {
            let broker = BrokerImage::of(BrokerId(1), BrokerEpoch(epoch));
            image.brokers.insert(BrokerId(1), Arc::new(broker));
        }
        Arc::new(image)
    }

    #[test]
    fn deadline_counts_from_before_request_and_keeps_margin() {
        let sent = Moment::from_secs(1);
        let second = Duration::from_secs(1);
        assert_eq!(deadline_of(sent, second * 9), Moment::from_millis(9_100));
        assert_eq!(deadline_of(sent, second * 2), Moment::from_millis(2_500));
        assert_eq!(deadline_of(sent, second / 4), sent);
    }

    #[test]
    fn a_session_is_fenced_when_its_deadline_passes() {
        let clock = Clock::manual(1_000);
        let session = registered(&clock);
        assert!(!session.is_fenced());
        clock.advance(Duration::from_millis(8_099));
        assert!(!session.is_fenced());
        clock.advance(Duration::from_millis(1));
        assert!(session.is_fenced());
    }

    #[test]
    fn deleted_registration_fences_despite_lease_renewals() {
        let clock = Clock::manual(1_000);
        let session = registered(&clock);
        session.observe(&image(4, None));
        assert!(!session.is_fenced(), "an image older than the registration is ignored");
        session.observe(&image(5, Some(5)));
        assert!(!session.is_fenced());
        session.observe(&image(6, None));
        assert!(session.is_fenced());
        session.deadline.set(Moment::from_secs(1_000_000));
        assert!(session.is_fenced());
        session.registered(BrokerId(1), BrokerEpoch(9), 78, Moment::from_secs(1_000_000));
        assert!(!session.is_fenced());
    }

    #[test]
    fn registration_that_ends_before_its_answer_arrives_is_lost() {
        let session = registered(&Clock::manual(1_000));
        session.observe(&image(10, None));
        session.registered(BrokerId(1), BrokerEpoch(9), 78, Moment::from_secs(1_000_000));
        assert!(session.is_lost());
    }

    #[test]
    fn candidacy_that_ends_before_its_answer_arrives_is_forgotten() {
        let session = registered(&Clock::manual(1_000));
        session.observe(&image(7, Some(5)));
        session.set_candidacy(77, 6);
        assert_eq!(session.candidacy(), None);
    }

    #[test]
    fn rejected_etcd_state_fences_despite_lease_renewals() {
        let clock = Clock::manual(1_000);
        let session = registered(&clock);
        let error = MetadataError::RolledBack { seen: 9, now: 3 };
        session.refuse(error.clone());
        session.deadline.set(Moment::from_secs(1_000_000));
        assert!(session.is_fenced());
        assert_eq!(session.check_reachable(), Err(error));
        session.accept();
        assert!(!session.is_fenced());
        assert_eq!(session.check_reachable(), Ok(()));
    }

    #[test]
    fn requests_fail_fast_during_outage_and_its_time_is_counted() {
        let clock = Clock::manual(1_000);
        let session = registered(&clock);
        assert_eq!(session.check_reachable(), Ok(()));
        session.note_unreachable(Traffic::Lease, "frozen");
        clock.advance(Duration::from_secs(3));
        let since = Duration::from_secs(3);
        assert_eq!(
            session.check_reachable(),
            Err(MetadataError::Unreachable { why: "frozen".into(), since })
        );
        assert_eq!(session.state(&ClusterImage::default()).outage, Some(since));
        session.note_reachable(Traffic::Lease);
        assert_eq!(session.check_reachable(), Ok(()));
        assert_eq!(session.outage_total(), since);
    }

    #[test]
    fn only_the_first_candidate_is_the_controller() {
        let clock = Clock::manual(1_000);
        let session = registered(&clock);
        session.set_candidacy(77, 7);
        let mut seen = Arc::unwrap_or_clone(image(7, Some(5)));
        let candidate = |epoch| CandidateImage {
            broker: BrokerId(1),
            broker_epoch: BrokerEpoch(5),
            epoch: ControllerEpoch(epoch),
        };
        seen.candidates.insert(77, candidate(7));
        seen.controller = Some((BrokerId(2), ControllerEpoch(3)));
        assert_eq!(session.controller(&seen), None);
        seen.controller = Some((BrokerId(1), ControllerEpoch(7)));
        assert_eq!(session.controller(&seen), Some(ControllerEpoch(7)));
        session.observe(&image(8, Some(5)));
        assert_eq!(session.candidacy(), None, "a lost candidacy is cleared");
    }
}
