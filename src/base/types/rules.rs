//! The rules that protect acknowledged records. Comments cite them by name (`rule L3`). A [`Mutation`](super::mutation::Mutation) whose name
//! begins with a rule disables the guard of that rule, and the simulation must detect it.
//!
//! Words: an entry of an ISR or ELR is a broker id with a broker epoch. It is *intact* unless that broker has registered later with
//! data that may be lost, and it *counts* if it is intact and the broker is registered. HW is the high watermark, LEO the log end offset.
//! "Acknowledged" means: a produce with `acks=all` was answered without an error while the ISR had `min.insync.replicas` members.
//!
//! Sources: KIP-101, 207, 279, 320, 392, 497, 516, 841, 890, 903, 966, and the TLA+ specifications of Kafka's replication by Jason
//! Gustafson and Jack Vanlightly.
//!
//! The rules, by subject: E etcd, L leaders, F followers, B brokers and their identity, U elections, C reads of clients, T producers and
//! transactions, G groups, S storage, R remote storage, X untrusted input.
//!
//! - **E1** Every change of a partition is one transaction that compares the record's revision with the one that was read. The leader epoch
//!   grows by one with each change of the leader, also to none, and with the removal of a replica; a change of the ISR alone leaves it
//!   (KAFKA-15021).
//! - **E2** Every transaction of the controller compares its own candidate key: a controller that was replaced cannot write.
//! - **E3** The broker epoch is the revision that created the registration. A changed epoch means that the old process ended and a new one
//!   came, also if the end was never seen.
//! - **E4** A change of the ISR compares the epoch of each added follower, and that it is not shutting down (KIP-497, 841, 903).
//! - **E5** A lease only shows that a broker is alive. An acknowledgement, a truncation or an election needs an epoch that was compared in
//!   a transaction, or the fetches of the ISR in the same leader epoch.
//! - **E6** A session ends for its broker before it can end in etcd: when the last answered renewal was sent, plus the granted TTL, minus a
//!   tenth of it or 500 ms. The clock counts while the machine sleeps.
//! - **E7** A watch may lose, repeat and reorder events. All keys are read again after a gap; their revisions are compared with etcd
//!   every few minutes.
//! - **E9** A transaction without a response may still be committed. Its outcome is known when the key's revision is above the compared
//!   one, or when its response arrives. A read that shows no change proves nothing. Until then the leader allows for both outcomes and
//!   proposes nothing else.
//! - **E10** Only a replica whose entry in the ISR counts, else one in the ELR, may become leader, and the transaction compares the record
//!   with that entry. The first valid one wins; the order of the assignment only decides which broker tries first.
//! - **E11** A transaction has at most 120 compares, 120 changes and 1 MiB: etcd's limits are 128 and 1.5 MiB.
//! - **E12** A topic is identified by its id. No id and no directory is used again for another topic (KIP-516).
//! - **E13** After etcd was restored from a backup, it may be behind the state that brokers have seen. A broker that has seen more does not
//!   register until an operator decides which state counts. Until then and after, the logs decide who leads, not the old ISR, and an election
//!   begins a much higher epoch. A proven rollback stays refused after a restart.
//! - **E14** A state of a partition that is older than the one already applied is ignored.
//! - **E15** A change that etcd has lost is noticed for all kinds of keys alike.
//! - **E16** A restored value that gives up records or opens access applies only if an operator has seen that. Else the safer one holds.
//! - **E17** After a restore, each broker says which logs it has, also outside the restored assignment. An election needs reports from all
//!   known brokers, or of all but `min.insync.replicas` - 1 if as many replicas have their logs.
//! - **E18** A restored record alone deletes no log: the log becomes a stray.
//!
//! - **L1** A new leader stores the start offset of its epoch before its first append. A follower's position is unknown until that follower
//!   has fetched in its epoch.
//! - **L2** A leader stamps batches with its epoch. It never changes a batch that another replica may have.
//! - **L3** The HW moves only while the ISR has `min.insync.replicas` members that count, and only up to the lowest LEO of the leader and
//!   the maximal ISR (rule L4). Only fetches with this leader epoch and the registered broker epoch move a follower's position (KIP-966).
//!   It never goes back within an epoch. A follower that may join holds it back too; one that may not does not (KAFKA-15021).
//! - **L4** The maximal ISR contains the recorded members and those that a pending change adds. A member whose removal is pending belongs
//!   to it until the removal has succeeded. One change at a time (KIP-497, KAFKA-12686).
//! - **L5** A follower is added to the ISR only if it has fetched in this epoch, is not behind the HW, and not behind the start of the
//!   epoch. If the leader takes `acks=0` or `acks=1`, the follower must also have the backlog above the HW. It must have dropped the
//!   records that DeleteRecords has deleted in this epoch, because that request waits only for replicas that could be elected.
//! - **L6** A follower is removed from the ISR if it has not caught up for `replica.lag.time.max.ms`. One that has all records
//!   of an idle partition counts as caught up. A leader does not remove itself.
//! - **L7** A produce with `acks=all` succeeds when the HW is beyond its last record and the ISR has `min.insync.replicas` members at that
//!   time. A repeated idempotent batch is answered when the first one is committed.
//! - **L8** The leader epoch of a request is compared with the partition's, under the same lock as the read: an older epoch gets
//!   `FENCED_LEADER_EPOCH`, a newer one `UNKNOWN_LEADER_EPOCH` (KIP-320).
//! - **L9** Only replicas of the partition may fetch as followers (CVE-2018-1288).
//! - **L10** A follower whose last epoch ends elsewhere in the leader's log gets the diverging epoch and no records.
//! - **L11** A replaced leader first stops appending, then fails the waiting requests. No response of an old epoch is sent later.
//! - **L12** After the end of the session (rule E6) a leader acknowledges `acks=1` at the high watermark, or refuses it: another broker may
//!   lead. It does so until it has applied an image with its next registration.
//! - **L13** After an unclean election the leader is alone in the ISR, and records that the partition is recovered before it adds anyone.
//! - **L14** A follower that lacks records is removed early if its link is broken, and if `min.insync.replicas` members, at least two, remain
//!   that have responded since. Unless the ISR needs it, it joins again only after a pause that doubles with each failure.
//! - **L15** A leader that reaches too few replicas for `min.insync.replicas` hands over, if the others are registered and enough. It refuses
//!   `acks=0` and `acks=1` from that decision on. It stays in the ISR until its successor removes it: the others may have lost power. Only a
//!   leader that has never taken such writes hands over to the ELR, to a follower that lacks a backlog, or again after the leadership has gone
//!   round.
//! - **L16** A broker without etcd gives up a role when another broker names a higher leader epoch. If its session has ended, and it reaches
//!   neither a majority nor a broker with etcd, it gives up each role that the others could have taken. It takes no role on another's word.
//! - **L17** A broker gives up a session that it cannot use: its deadline has passed while the others have kept etcd, or only small requests
//!   reach etcd and it has to hand over or falls behind. It is fenced before its registration ends.
//!
//! - **F1** A follower of a new epoch compares its log with that epoch's leader before it appends. Responses of another epoch are dropped.
//! - **F2** A follower truncates by epoch, never to its HW: to where its last common epoch ends in either log. If the leader never had the
//!   epoch, the follower continues with the epoch before it (KIP-101, KIP-279).
//! - **F3** A follower does not truncate below its HW, unless an unclean election is recorded. Records that may have been acknowledged are set
//!   aside first: those below its HW, and those from before the last election whose winner may lack them.
//! - **F4** A truncation reaches the same state after a crash at any point: first producer state and indexes become invalid, then the log
//!   is truncated, then the epochs.
//! - **F5** A follower appends the leader's bytes as they are, after it has checked checksums, offsets without gaps, and epochs that do not
//!   go down.
//! - **F6** A follower's HW is the leader's, at most its own LEO. It is a hint: nothing is truncated by it.
//! - **F7** After a newer leader epoch was seen, nothing of an older one is sent or accepted.
//! - **F8** A follower that is out of range starts at the leader's log start only if that is above its own LEO, or if its own log has no
//!   records and begins later; else it truncates by epoch. A leader takes no replica into the ISR that lacks the beginning of its log.
//! - **F9** A follower that may have missed a tombstone or marker which compaction has removed copies the log again. The leader keeps them
//!   for a follower that is copying. A copy goes on with any leader that has removed them only where the earlier leaders had already
//!   compacted, from an offset at which no transaction is open.
//!
//! - **B1** The marker of a clean shutdown is written after all other data is on the disk, and its removal is synced before the next
//!   process writes.
//! - **B2** A registration reports that data may be lost, unless the last run ended cleanly, or only its process died on the same host and
//!   no write failed. Older entries of the broker in ISRs and ELRs are then invalid. The run marker is written after registering (KIP-966,
//!   KAFKA-15586).
//! - **B3** A broker serves, fetches and elects a partition only when its log is recovered and the image shows the broker's own
//!   registration.
//! - **B4** A log directory belongs to one cluster, one broker and one directory id. With another one the broker does not start.
//! - **B5** A failed directory takes its replicas offline, and the broker continues with the other directories (KIP-112, KIP-858). A replica
//!   whose writes keep failing, or whose disk hangs, does so if another one can lead, and comes back by itself.
//! - **B6** Two processes cannot use one log directory or one broker id.
//! - **B7** A restarted broker ends its old registration only if that contains its own host and boot id. Otherwise it waits for the lease
//!   to end.
//!
//! - **U1** The leader comes from the ISR, else from the ELR. If every entry of both may have lost data, the last known leader elects the
//!   replica with the most complete log. The last member gives up its entry if it finds that it has lost records. A broker that is offline may
//!   return with its data, so the election waits for all replicas. After a power failure it waits five minutes for replicas outside the ISR and
//!   ELR. Anything else is an unclean election, which compares the logs too, waits for no offline broker, and is off by default.
//! - **U2** A member that leaves an ISR smaller than `min.insync.replicas` stays eligible (ELR) until the ISR is large enough again, or
//!   until it may have lost data (KIP-966).
//! - **U3** While the ISR is large enough, every replica that could be elected is in the leader's maximal ISR.
//! - **U4** The preferred leader is elected only if it is in the ISR, and is not known to lack records that the leader can serve. A reassignment
//!   adds replicas, waits until they are in sync, then removes. If fewer copies remain, all of them must be in sync and respond, and one must have read
//!   its whole log and found no damage that a leaving replica could repair.
//!   A hand-over that can wait does not go to a broker that recovers logs; a ballot waits only for its own log.
//! - **U5** A broker that shuts down transfers its leaderships and leaves the ISRs first, except those of many idle partitions. No leader adds it again (KIP-841).
//! - **U6** Before that, it waits for a limited time while a partition has enough in-sync replicas only with it. Its announcement compares the
//!   registrations of all others, so that two brokers do not count on each other. If all were asked to stop and none comes back, the wait ends early.
//!   Brokers that recover logs do not count.
//!
//! - **C1** Consumers read committed records only: below the HW.
//! - **C2** The latest offset is not known until the HW has reached the start of the leader's epoch: it must not go back (KIP-207).
//! - **C3** A follower serves consumers below its HW. Beyond it they wait; they do not get `OFFSET_OUT_OF_RANGE` (KIP-392).
//! - **C5** Committed offsets carry leader epochs, so that a consumer notices a truncation (KIP-320).
//! - **C6** A batch whose checksum is wrong is not served.
//!
//! - **T1** Each transaction of a producer has its own epoch (KIP-890). A repeated request for the next epoch returns the same one
//!   (KAFKA-17754).
//! - **T2** With older clients, the leader of a partition checks with the coordinator that the partition belongs to the transaction.
//! - **T3** A transactional id changes only between the states that Kafka's `TransactionState` allows.
//! - **T4** A coordinator's decision becomes visible when its record is committed (KAFKA-9666).
//! - **T5** The decision about a transaction is final. After a failover, the markers are written again until every partition has its own.
//! - **T6** A transaction coordinator that was replaced writes no more markers: its epoch is compared with that of the last marker.
//! - **T7** A marker may be sent again. The repetition changes nothing, and does not end a later transaction.
//! - **T8** A transaction is complete when its offsets are committed too: a fetch of offsets after that returns them.
//! - **T9** Nothing that a response of the transaction coordinator has confirmed is only in its memory: the next coordinator knows it too.
//! - **T10** The state of producers can be rebuilt from the log alone. Its snapshots may be lost.
//! - **T11** Producer ids come in blocks from etcd and are never used twice, also not after etcd was restored.
//!
//! - **G1** Commits and joins are answered when their record is committed. The generation is checked before the append and after it.
//! - **G2** A coordinator serves a group after it has read the group's partition to the end in the current leader epoch. A new epoch drops
//!   all state and timers of the old one.
//! - **G3** A committed offset goes back only if a client requests it. A partition has one owner in a generation.
//! - **G4** A share group's acknowledgement is answered when the share coordinator has stored it. The coordinator takes writes only from the
//!   leader that loaded the state last, and never moves a record back to an earlier state. So a record that was accepted with success is
//!   not delivered by a later leader, and every other one is delivered until it is rejected or reaches the limit of deliveries. If the group
//!   has a dead-letter topic, such a record is finished only when all in-sync replicas of that topic have its dead letter.
//!
//! - **S1** A full disk causes an error of the append. Records stored through a map are no exception: the signal ends only that store.
//! - **S2** SIGBUS ends the process, with one line that contains the reason.
//! - **S3** Bytes that a reader holds never change. A truncation that would overwrite them replaces the file by a copy.
//! - **S4** After the first failed write or sync, nothing is written to a directory before a restart: the kernel may have dropped the
//!   pages.
//! - **S5** With `ketcd.flush=ack` only what is synced counts for the HW.
//! - **S6** Indexes, snapshots and checkpoints can be rebuilt from the log. A damaged one is treated as missing.
//! - **S7** The synced part of a log is known. What a crash may have left incomplete is checked batch by batch at the start, and
//!   truncated at the first incomplete batch.
//! - **S8** The checksum of a batch does not cover offsets, lengths and epochs: they are compared with the neighbouring batches, and the list.
//! - **S9** Damage below the HW is not truncated before another replica leads, and has shown that it can serve all that is cut. What no replica
//!   has is reported until an operator gives it up. An only replica uses no lost offset again.
//! - **S10** A directory is synced after files in it were created, renamed or deleted. A deletion renames first.
//! - **S11** Compaction replaces segments in steps, and the next start can continue after each of them (KAFKA-6264).
//! - **S12** A nearly full disk refuses records of clients, and can still be read.
//! - **S13** Open files and memory maps are counted: a partition that would not fit is not created.
//! - **S14** Records leave a disk or the bucket only through one gate, for a reason whose evidence covers them.
//! - **S15** Ages are measured by the median of the brokers' clocks, or by the earlier of two. A jump counts only when it has lasted.
//! - **S16** Retention and compaction remove records only when etcd has just confirmed their settings, and no broker refuses that etcd. In an
//!   outage, all other brokers must say that they lack etcd too, and know no later change.
//! - **S17** A log lists its segments, and the points at which recovery and truncation can begin. A row is written after what it describes,
//!   and removed before that changes. After a power failure, rows count only up to the recovery point. A missing row is never damage.
//!
//! - **R1** Only committed records of decided transactions are copied to the bucket.
//! - **R2** A local record is evicted only when a confirmed manifest has it, and the store has just shown that manifest and its remote segment.
//!   The first eviction also waits until the metadata says that records were copied.
//! - **R3** An object is deleted only if the leader's latest manifest is confirmed, does not list it, and the object's term is not higher.
//! - **R4** `OFFSET_OUT_OF_RANGE` means deleted. A store that is unknown, slow or damaged never causes it, nor a share group's skip.
//! - **R5** Produce requests and local fetches never wait for the store, except under rule R6.
//! - **R6** A leader whose log may lack committed records begins its role only with a confirmed manifest. If the log ends before the manifest
//!   does, or has another epoch or batch there, the bucket wins: the log restarts at the manifest's end. Its records are kept as a stray, unless
//!   the bucket has the last of its batches, or has deleted their offsets. The leader of a restored partition with a backup appends that first.
//! - **R7** Absence deletes nothing. A wrong bucket, later metadata in it, a wrong checksum, remote segments without a manifest or an unknown format
//!   stop the tiering of a partition, and health says so. A gap is kept and reported, unless the metadata says that its records have expired.
//! - **R8** Batches from the store are checked before they are served.
//!
//! - **X1** A length or a count in a request allocates nothing before that many bytes are there.
//! - **X2** The buffer of a request grows as its bytes arrive.
//! - **X3** All requests together have a limit of memory (KIP-72).
//! - **X4** Decompression has a limit.
//! - **X5** A client has a limited time to identify itself.
//! - **X6** Before it has authenticated, a client gets only the responses that it needs for that.
//! - **X8** Without keys to check tokens with, no token is accepted.
//! - **X9** Each API states the permissions that it needs. An ACL that denies overrides one that allows.
//! - **X10** Only brokers may act as followers and write markers.
//! - **X13** What a client sends cannot forge or flood the log.
//! - **X15** If clients authenticate, the connection to etcd uses TLS.
//! - **X16** The admin port listens on loopback by default. Elsewhere, details need a token or a login if clients authenticate. It changes
//!   something only with `admin.actions.enable`, within the ACLs of a user, and never for a token. It deletes something or changes a
//!   setting only with `admin.actions.destructive.enable` too.
//! - **X18** A configuration that a client sends cannot read files.
