//! Mutations: each one disables a guard of a rule, and tests must detect it. Shipped binaries contain none of
//! them.
//!
//! A guard calls [`mutated`] to find out whether it is disabled. Without the features `testing` and
//! `seeded-bugs` the result is `false` at compile time. Tests enable a mutation per thread
//! (`set_mutation()`); a real process with `seeded-bugs` reads its name from `KETCD_SEEDED_BUG`.
//!
//! Every mutation has its switch in the broker's code, and the simulation in `src/sim` must find each, except
//! the mutations of restores that only `tests/system/cluster/operators` can find. But the simulation has
//! models in the place of partitions, logs, the session and the watch. A mutation with a second switch in
//! such a model may be found there alone, so a unit test must also disable the broker's own guard
//! (`guarded`). `tests/tidy/rules.rs` checks this.

/// The mutations, by rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mutation {
    /// A change of a record does not compare the record that was read.
    E1NoCompare,
    /// A controller writes without comparing its own candidate key.
    E2NoFence,
    /// A registration with a changed broker epoch is treated as the same one.
    E3Aba,
    /// A restarted process continues to lead in its old leader epoch.
    E3LeadsOn,
    /// An ISR expansion does not compare the follower's epoch.
    E4NoEpoch,
    /// A broker leads because its lease is valid, although no record shows that its ballot has won.
    E5LeaseIsProof,
    /// The deadline of the session is ignored: acks=1 still succeeds (rule L12).
    E6NoDeadline,
    /// After a gap of the watch the image is not read again.
    E7NoResync,
    /// An unknown outcome of an ISR change is treated as a rejection.
    E9UnknownIsRejected,
    /// A ballot does not compare the entries that it keeps.
    E10NoIntact,
    /// A restored, older etcd state is not detected.
    E13Believes,
    /// After a restore, new leaders get the next epoch instead of a higher one.
    E13NotRaised,
    /// After a restore, the ISR of the backup decides who may lead.
    E13OldIsr,
    /// When a restored etcd has lost changes, only the lost changes of partitions are noticed.
    E15OnlyEpochs,
    /// Restored values that delete records or open access apply without an operator's consent.
    E16NotHeld,
    /// After a restore, only the logs of the restored replicas are compared.
    E17OnlyAssigned,
    /// A log is deleted because a restored record gives its partition to other brokers.
    E18Deletes,
    /// A new leader uses its followers' positions before they have fetched in its epoch.
    L1NoReset,
    /// A role begins while a storage thread still writes an append of the earlier role.
    L1Unsettled,
    /// The high watermark uses the leader's current ISR instead of the maximal one.
    L3LocalIsr,
    /// The high watermark moves although the ISR is too small.
    L3NoMinIsr,
    /// A follower's position counts with any broker epoch.
    L3NoReplicaEpoch,
    /// A follower that may not join holds the high watermark back.
    L3IneligibleHolds,
    /// A follower whose removal is pending no longer counts.
    L4ShrinkEarly,
    /// The outcome of a change is applied to the next one.
    L4OtherOutcome,
    /// A follower is added that did not fetch in this epoch.
    L5NotThisEpoch,
    /// A follower is added below the high watermark.
    L5BelowHighWatermark,
    /// A follower is added below the start of the epoch.
    L5BelowEpochStart,
    /// A leader removes itself from the ISR.
    L6RemovesItself,
    /// acks=all succeeds although the ISR is too small.
    L7NoMinIsr,
    /// The leader epoch of a fetch is not checked.
    L8NoEpochCheck,
    /// A diverging epoch is not detected.
    L10NoDivergence,
    /// A produce that waits in the old epoch is acknowledged after the leadership has ended.
    L11LateAck,
    /// A new registration ends the fence before the image with that registration is applied.
    L12BeforeImage,
    /// Without a session, acks=1 is acknowledged before the high watermark has passed its records.
    L12BeforeHighWatermark,
    /// After an unclean election the ISR grows before the recovery is recorded.
    L13ExpandBeforeRecovered,
    /// A follower is removed early although the leader alone remains.
    L14BelowTwo,
    /// A follower is removed early although the remaining ones have not responded since.
    L14NotResponded,
    /// A follower joins as soon as its link works again.
    L14NoPause,
    /// A leader that reaches no follower leaves the ISR when it hands over.
    L15LeavesIsr,
    /// A leader takes acks=1 while it hands over.
    L15TakesRecords,
    /// A leader hands over again and again while all links are broken.
    L15Repeats,
    /// A leader hands over to a follower that lacks a backlog of records with acks=1.
    L15LosesBacklog,
    /// A broker without etcd keeps its role although another broker names a higher leader epoch.
    L16IgnoresEpoch,
    /// A broker that reaches neither etcd nor another broker goes on leading.
    L16LeadsIsolated,
    /// A broker gives up its session although etcd is down for all.
    L17ResignsWithAll,
    /// A follower accepts a response of another leader epoch.
    F1OtherEpoch,
    /// A follower truncates to its high watermark instead of by epoch.
    F2ToHighWatermark,
    /// Truncation stops after one round: only an epoch that the leader never had counts as a divergence.
    F2OneRound,
    /// Batches are appended without a check of their epoch and offset.
    F5Blind,
    /// An older epoch is accepted after a newer one.
    F7OldEpoch,
    /// The clean-shutdown marker is written before the logs are.
    B1MarkerFirst,
    /// Lost data is not recorded with the registration.
    B2Ignored,
    /// The run marker, which says that data is intact, is written before the registration has succeeded.
    B2ProofEarly,
    /// A broker sends ballots before its image shows its own registration.
    B3TooEarly,
    /// A broker with a failed log directory does not take its replicas offline in the records.
    B5Stays,
    /// A registration with the same broker id is ended even if it belongs to another host.
    B7AnyLease,
    /// A log is created while the files of an earlier log of the same name are still being deleted.
    S10NameTooEarly,
    /// Any registered replica is elected, although the topic does not allow unclean elections.
    U1Unclean,
    /// The last known leader is elected while a member's broker is offline and may return intact.
    U1UnknownIgnored,
    /// The last known leader is elected although others have all records.
    U1LastKnownFirst,
    /// The last known leader wins although another log is more complete.
    U1ShorterLog,
    /// The logs are compared without waiting for the replicas whose brokers are offline.
    U1OfflineNotAwaited,
    /// The last in-sync replica stays in the ISR although it has lost its log.
    U1LostLogStaysInSync,
    /// A member that leaves a small ISR does not become eligible.
    U2NoElr,
    /// The ELR is kept when the ISR is large enough again.
    U2NoClear,
    /// A member that may have lost data counts for the size of the ISR.
    U2RefutedCounts,
    /// A preferred leader is elected although it is not in the ISR.
    U4OutsideIsr,
    /// A preferred leader is elected although it has damaged records that the leader can serve.
    U4PrefersDamaged,
    /// A reassignment removes in-sync replicas although a remaining one is out of sync.
    U4KeepsOutOfSync,
    /// A reassignment removes in-sync replicas although no remaining one has checked its log.
    U4KeepsUnchecked,
    /// A stopping broker is added to the ISR again.
    U5TakenBack,
    /// A log with damaged committed records is truncated before the damage and continues, as after a torn
    /// end.
    S9CutAndGoOn,
    /// Records that the scrub found damaged are truncated while others still rely on the replica.
    S9CutInService,
    /// A damaged replica leaves the ISR without a new leader epoch: its old position still counts after its
    /// log is truncated.
    S9SameEpoch,
    /// The last copy of a partition is removed from its record too.
    S9LastCopyLeaves,
    /// "Latest" is returned before the high watermark has reached the start of the epoch.
    C2Early,
    /// EndTxn gives the next transaction the epoch of the last one.
    T1SameEpoch,
    /// The coordinator does not recognise a repeated request after the producer got another epoch.
    T1NotRepeated,
    /// The first batch of a transaction is appended without the coordinator's confirmation.
    T2Unverified,
    /// A confirmation counts although the transaction has ended in the partition since.
    T2OldGuard,
    /// Partitions are added to a transaction that has its decision.
    T3AddsToDecided,
    /// Responses are sent and markers written before the records of the decision are committed.
    T4Early,
    /// A new coordinator does not write the markers of decided transactions again.
    T5Forgotten,
    /// A partition accepts markers of a replaced coordinator.
    T6AnyCoordinator,
    /// A group coordinator accepts markers of a replaced transaction coordinator.
    T6OffsetsOfAnyCoordinator,
    /// A late marker ends the next transaction of the producer.
    T7EndsNext,
    /// A late marker without a new epoch ends the open transaction, although it names another one.
    T7AnyState,
    /// The marker of a committed transaction is written, but its offsets do not count.
    T8NotApplied,
    /// Partitions that are added to an ongoing transaction are not stored.
    T9OnlyInMemory,
    /// Recovery does not derive the state of producers from the batches of the log.
    T10NotRebuilt,
    /// After an accepted restore of etcd, producer ids continue at its outdated counter.
    T11Repeated,
    /// Records are copied to the bucket before they are committed and their transactions decided.
    R1Unstable,
    /// Records are evicted by a manifest that is not confirmed.
    R2Unconfirmed,
    /// Records are evicted without asking the store for their objects.
    R2Unverified,
    /// A new leader reads the manifest without a claim.
    R2NoClaim,
    /// A manifest counts as confirmed although a later leader has claimed the partition.
    R2NoFence,
    /// Objects are deleted before a manifest without them is confirmed.
    R3Unconfirmed,
    /// A leader takes the remote segments of a later one for orphans.
    R3LaterTerm,
    /// Without its manifest, a partition begins at its local start.
    R4UnknownIsDeleted,
    /// A leader continues a log that has other records than the bucket.
    R6AnyEpoch,
    /// A leader continues a log that ends before the bucket does.
    R6ShortLog,
    /// Remote segments without a manifest count as an empty tier.
    R7AbsentIsEmpty,
    /// A new leader continues a manifest that lacks evicted records.
    R7OutdatedManifest,
    /// A consumer beyond the high watermark gets OFFSET_OUT_OF_RANGE.
    C3OutOfRange,
    /// A follower serves consumers before its log agrees with the new leader's.
    C3OldLeader,
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// The mutation of this thread.
    static ENABLED: std::cell::Cell<Option<Mutation>> = const { std::cell::Cell::new(None) };
}

/// Whether the guard of `bug` is disabled, on this thread or in this process.
#[inline]
pub fn mutated(bug: Mutation) -> bool {
    #[cfg(any(test, feature = "testing"))]
    if ENABLED.get() == Some(bug) {
        return true;
    }
    cfg!(feature = "seeded-bugs") && is_named_in_environment(bug)
}

fn is_named_in_environment(bug: Mutation) -> bool {
    static NAME: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    let name = NAME.get_or_init(|| std::env::var("KETCD_SEEDED_BUG").ok());
    name.as_ref().is_some_and(|name| *name == format!("{bug:?}"))
}

/// Enables the mutation `bug` on this thread, or with `None` no mutation.
#[cfg(any(test, feature = "testing"))]
pub fn set_mutation(bug: Option<Mutation>) {
    ENABLED.set(bug);
}

/// Passes the mutation of this thread on to a job that another thread runs.
#[cfg(any(test, feature = "testing"))]
pub fn with_mutation(job: impl FnOnce() + Send) -> impl FnOnce() + Send {
    let bug = ENABLED.get();
    move || {
        set_mutation(bug);
        job();
    }
}

/// Runs `test`, which must pass, then once for each of `bugs` without its guard, where it must fail.
#[cfg(any(test, feature = "testing"))]
pub fn guarded(bugs: &[Mutation], test: impl Fn()) {
    set_mutation(None);
    test();
    for bug in bugs {
        set_mutation(Some(*bug));
        let passed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(&test)).is_ok();
        set_mutation(None);
        assert!(!passed, "the test passes without the guard of {bug:?}");
    }
}
