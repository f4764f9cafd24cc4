//! The etcd session of a simulated process: registers it, ends sessions of dead brokers, and rejects reads
//! from a rolled-back etcd.

use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::image::compare::older_record;

use super::*;
use crate::node::Disk;

/// After this many consecutive reads of an older state the process stops using the etcd (rule E13).
const STALE_READS_MAX: u32 = 5;

impl Process {
    pub(super) fn live_value(&self, draining: bool, stopping: bool) -> Record<BrokerImage> {
        Record::new(BrokerImage {
            incarnation: uuid::Uuid::from_u128(u128::from(self.life)),
            boot_id: self.boot.to_string(),
            host: self.host.to_string(),
            features: ketcd_metadata::features::supported(),
            draining,
            stopping,
            ..BrokerImage::default()
        })
    }

    pub(super) fn register(&mut self, disk: &mut Disk, context: &mut Context<'_>) {
        let lease = i64::try_from(context.id()).unwrap();
        // Write the lease to the disk first: the next process must be able to end this registration
        // (rule B7).
        disk.lease = lease;
        if mutated(Mutation::B2ProofEarly) {
            disk.precondition = disk.precondition.map(|(_, epoch)| (self.boot, epoch));
            disk.error = false;
        }
        let stopping = self.stop.as_ref().is_some_and(Stop::is_stopping);
        let value = self.live_value(self.draining || self.stop.is_some(), stopping);
        let cluster = ClusterKey::Unchanged(context.cluster_record());
        let txn = builders::register(keys(), self.id, &value, lease, self.data_may_be_lost, cluster);
        let accepts_rollback = self.accepts || mutated(Mutation::E13Believes);
        let seen = if accepts_rollback { 0 } else { self.seen.max(self.image.revision) };
        self.session = Session::Registering;
        self.ask(
            Pending::Register { lease, sent: context.now },
            Request::Register { lease, txn, seen },
            context,
        );
    }

    pub(super) fn registered(
        &mut self,
        lease: i64,
        sent: u64,
        response: EtcdResponse,
        disk: &mut Disk,
        context: &mut Context<'_>,
    ) {
        let now = context.now;
        match response {
            EtcdResponse::Outcome(TxnOutcome::Applied { revision }) => {
                let epoch = BrokerEpoch(revision);
                self.deadline = sent + TTL - MARGIN;
                self.suspicions = 0;
                self.session = Session::Active(ActiveSession {
                    epoch,
                    lease,
                    renewed_at: sent,
                    renewing: false,
                    candidate: false,
                });
                // ORDER: write the proof only after the registration (N45).
                disk.precondition = Some((self.boot, revision));
                disk.error = false;
                self.data_may_be_lost = false;
            }
            EtcdResponse::Outcome(TxnOutcome::Rejected { found, .. }) => {
                self.session = Session::Away { next_at: now + TICK };
                let live = keys().bytes(&Key::BrokerLive(self.id));
                let Some(holder) = found.into_iter().find(|stored| stored.key == live) else { return };
                let value = Record::<BrokerImage>::decode(&holder.value).unwrap().value;
                // End the session of an earlier process of this broker at once (rule B7). Wait for the end of
                // any other session.
                let now = self.live_value(false, false).value;
                if value.is_predecessor_of(&now, holder.lease, self.old_lease) {
                    self.ask(Pending::Revoke, Request::Revoke { lease: holder.lease }, context);
                }
            }
            other => {
                if matches!(other, EtcdResponse::Behind) {
                    self.suspect();
                }
                self.session = Session::Away { next_at: now + TICK };
            }
        }
    }

    /// Ends the session if its registration key was deleted, even if the lease was renewed (rule E6).
    pub(super) fn look_for_myself(&mut self, now: u64) {
        let Session::Active(held) = &self.session else { return };
        let gone = self.image.brokers.get(&self.id).is_none_or(|live| live.epoch != held.epoch);
        if gone && self.image.revision >= held.epoch.get() {
            self.session = Session::Away { next_at: now };
        }
    }

    /// Ends the session of a dead broker before its lease expires: its connections were reset and its port
    /// refuses new ones.
    pub(super) fn end_session_of(&mut self, broker: BrokerId, context: &mut Context<'_>) {
        let Some(live) = self.image.brokers.get(&broker) else { return };
        // A broker that stops cleanly ends its session itself.
        if live.stopping || self.refused || self.me.is_none() || !self.ending.insert(broker) {
            return;
        }
        let entry = ReplicaEntry { id: broker, epoch: live.epoch };
        let txn = builders::end_session(keys(), entry, &self.image);
        self.ask(Pending::EndSession(broker), Request::Txn(txn), context);
    }

    /// Forgets the highest revision, as if the disk had none.
    pub fn knows_no_revision(&mut self) {
        self.seen = 0;
    }

    /// Whether a full read can be accepted (rule E13): revisions and leader epochs only grow, unless etcd was
    /// rolled back.
    pub(super) fn believes(&mut self, fresh: &ClusterImage) -> bool {
        if self.accepts || mutated(Mutation::E13Believes) || mutated(Mutation::F7OldEpoch) {
            return true;
        }
        let older = fresh.revision < self.image.revision || older_record(&self.image, fresh).is_some();
        if older {
            self.suspect();
        }
        !older
    }

    fn suspect(&mut self) {
        self.suspicions += 1;
        self.refused |= self.suspicions >= STALE_READS_MAX;
    }
}
