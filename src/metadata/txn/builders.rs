//! The transactions of the cluster: the guards and operations of each change. No I/O.

use ketcd_base::types::mutation::{Mutation, mutated};
use ketcd_base::types::{BrokerEpoch, BrokerId, TopicId};
use uuid::Uuid;

use super::{Guard, GuardedTxn};
use crate::image::{ClusterImage, ReplicaEntry};
use crate::keys::{
    AutoIdValue, BrokerImage, BrokerLastValue, CandidateValue, ClusterValue, Key, Keys, Record,
    TopicNameValue, TopicValue,
};

/// The state of the key `cluster` that a registration requires.
#[derive(Debug, Clone, PartialEq)]
pub enum ClusterKey {
    /// The key does not exist: this registration creates it.
    Absent(Record<ClusterValue>),
    Unchanged(Vec<u8>),
}

/// Registers a broker under its lease (rule E3). Puts the key `intact/<id>` if data may have been lost since
/// the last registration (rule B2). A rejection returns the current registration of the id.
pub fn register(
    keys: &Keys,
    id: BrokerId,
    value: &Record<BrokerImage>,
    lease: i64,
    data_may_be_lost: bool,
    cluster: ClusterKey,
) -> GuardedTxn {
    let live = keys.bytes(&Key::BrokerLive(id));
    let cluster_key = keys.bytes(&Key::Cluster);
    let mut txn = GuardedTxn::new(format!("registration of broker {id}"))
        .when(Guard::CreatedAt(live.clone(), 0))
        .put_leased(live.clone(), value.encode(), lease)
        .or_read(live)
        .or_read(cluster_key.clone());
    txn = match cluster {
        ClusterKey::Absent(record) => {
            txn.when(Guard::CreatedAt(cluster_key.clone(), 0)).put(cluster_key, record.encode())
        }
        ClusterKey::Unchanged(bytes) => txn.when(Guard::Is(cluster_key, bytes)),
    };
    if data_may_be_lost && !mutated(Mutation::B2Ignored) {
        txn = txn.put(keys.bytes(&Key::BrokerIntact(id)), Vec::new());
    }
    txn
}

/// Changes a registration. Its lease and broker epoch stay, its `mod_revision` changes. `read` is the
/// `mod_revision` of the registration that was read, so an ended registration cannot be restored.
pub fn change_registration(
    keys: &Keys,
    id: BrokerId,
    value: &Record<BrokerImage>,
    lease: i64,
    read: i64,
) -> GuardedTxn {
    let live = keys.bytes(&Key::BrokerLive(id));
    GuardedTxn::new(format!("registration of broker {id}"))
        .when(Guard::ChangedAt(live.clone(), read))
        .put_leased(live, value.encode(), lease)
}

/// Deletes the registration of a process that is known to be dead, before its lease expires, and its
/// candidacy. The lease itself is not revoked.
pub fn end_session(keys: &Keys, entry: ReplicaEntry, image: &ClusterImage) -> GuardedTxn {
    let live = keys.bytes(&Key::BrokerLive(entry.id));
    let txn = GuardedTxn::new(format!("end of the session of broker {}", entry.id))
        .when(Guard::CreatedAt(live.clone(), entry.epoch.get()))
        .delete(live);
    let mut candidates = image.candidates.iter();
    match candidates.find(|(_, it)| it.broker == entry.id && it.broker_epoch == entry.epoch) {
        Some((lease, _)) => txn.delete(keys.bytes(&Key::Candidate(*lease))),
        None => txn,
    }
}

/// Adds a candidate to the controller election. Only a registered broker can be a candidate (rule E2).
pub fn candidacy(keys: &Keys, id: BrokerId, epoch: BrokerEpoch, lease: i64) -> GuardedTxn {
    let candidate = keys.bytes(&Key::Candidate(lease));
    let value = Record::new(CandidateValue { broker: id, broker_epoch: epoch });
    GuardedTxn::new(format!("candidacy of broker {id}"))
        .when(Guard::CreatedAt(keys.bytes(&Key::BrokerLive(id)), epoch.get()))
        .when(Guard::CreatedAt(candidate.clone(), 0))
        .put_leased(candidate.clone(), value.encode(), lease)
        .or_read(candidate)
}

/// Records a registration as the last one of its broker. `last_revision`: `mod_revision` of the previous
/// record; 0: none.
pub fn as_last_registration(
    txn: GuardedTxn,
    keys: &Keys,
    id: BrokerId,
    incarnation: Uuid,
    last_revision: i64,
) -> GuardedTxn {
    let last = keys.bytes(&Key::BrokerLast(id));
    let value = Record::new(BrokerLastValue { incarnation, directories: Vec::new() });
    txn.when(Guard::ChangedAt(last.clone(), last_revision)).put(last, value.encode())
}

/// Reserves an automatic node id that was never reserved and under which no broker ever registered.
pub fn take_node_id(keys: &Keys, id: BrokerId, value: &Record<AutoIdValue>) -> GuardedTxn {
    let key = keys.bytes(&Key::BrokerAutoId(id));
    GuardedTxn::new("automatic node id")
        .when(Guard::CreatedAt(key.clone(), 0))
        .when(Guard::CreatedAt(keys.bytes(&Key::BrokerLast(id)), 0))
        // After a restore from a backup, this is the only key of a broker that was offline.
        .when(Guard::CreatedAt(keys.bytes(&Key::BrokerMeta(id)), 0))
        .put(key, value.encode())
}

/// Maximum number of registrations that one change compares. The election rules handle the other brokers.
const BROKERS_COMPARED_MAX: usize = 100;

/// Requires that these registrations still exist.
pub fn with_registrations(txn: GuardedTxn, keys: &Keys, brokers: &[ReplicaEntry]) -> GuardedTxn {
    let guard =
        |entry: &ReplicaEntry| Guard::CreatedAt(keys.bytes(&Key::BrokerLive(entry.id)), entry.epoch.get());
    brokers.iter().take(BROKERS_COMPARED_MAX).map(guard).fold(txn, GuardedTxn::when)
}

/// Requires that the registrations in `image` still exist, with the same flags.
pub fn with_unchanged_brokers(txn: GuardedTxn, keys: &Keys, image: &ClusterImage) -> GuardedTxn {
    let guard =
        |live: &BrokerImage| Guard::ChangedAt(keys.bytes(&Key::BrokerLive(live.id)), live.mod_revision);
    image.brokers.values().take(BROKERS_COMPARED_MAX).map(|live| guard(live)).fold(txn, GuardedTxn::when)
}

/// Creates a topic of any size: its name and its value.
pub fn create_topic(
    keys: &Keys,
    id: TopicId,
    value: &Record<TopicValue>,
    brokers: &[ReplicaEntry],
    replaces_revision: i64,
) -> GuardedTxn {
    let name = &value.value.name;
    let by_name = keys.bytes(&Key::TopicByName(name.clone()));
    let by_id = keys.bytes(&Key::TopicById(id));
    let txn = GuardedTxn::new(format!("creation of topic {name}"))
        .when(Guard::ChangedAt(by_name.clone(), 0))
        .when(Guard::ChangedAt(by_id.clone(), replaces_revision))
        .put(by_name, Record::new(TopicNameValue { id }).encode())
        .put(by_id, value.encode());
    with_registrations(txn, keys, brokers)
}

/// Appends encoded audit entries under their numbers.
pub fn append_audit(keys: &Keys, entries: Vec<(u64, Vec<u8>)>) -> GuardedTxn {
    let mut txn = GuardedTxn::new("audit entries");
    for (n, entry) in entries {
        let key = keys.bytes(&Key::Audit(n));
        txn = txn.when(Guard::CreatedAt(key.clone(), 0)).put(key, entry);
    }
    txn
}

#[cfg(test)]
pub(crate) mod tests {
    use ketcd_base::types::{LeaderEpoch, TopicName};

    use super::*;
    use crate::image::CandidateImage;
    use crate::keys::AssignmentEpochs;
    use crate::txn::Operation;

    fn topic() -> Record<TopicValue> {
        Record::new(TopicValue {
            name: TopicName::new("t").unwrap(),
            created_ms: 1,
            assignment: vec![vec![BrokerId(1)]; 3],
            epochs: [AssignmentEpochs { from: 0, brokers: vec![] }].into(),
            leader_epoch: LeaderEpoch(0),
            deleting: false,
            remaining: vec![],
            undo: None,
            mirror: None,
            was_mirror: false,
            promotion: None,
        })
    }

    fn id() -> TopicId {
        "ASNFZ4mrze_-3LqYdlQyEA".parse().unwrap()
    }

    /// Guards and operations as lines.
    pub(crate) fn script(txn: &GuardedTxn) -> Vec<String> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let guards = txn.guards.iter().map(|guard| match guard {
            Guard::CreatedAt(key, revision) => format!("created {} = {revision}", text(key)),
            Guard::NotCreatedAt(key, revision) => format!("created {} != {revision}", text(key)),
            Guard::Exists(key) => format!("exists {}", text(key)),
            Guard::ChangedAt(key, revision) => format!("changed {} = {revision}", text(key)),
            Guard::ChangedBefore(key, revision) => format!("changed {} < {revision}", text(key)),
            Guard::ChangedAfter(key, revision) => format!("changed {} > {revision}", text(key)),
            Guard::NoneCreatedAfter(prefix, revision) => format!("created {}* <= {revision}", text(prefix)),
            Guard::Is(key, value) => format!("value {} = {}", text(key), text(value)),
        });
        let operations = txn.operations.iter().map(|operation| match operation {
            Operation::Put { key, lease, .. } => format!("put {} lease {lease}", text(key)),
            Operation::DeleteRange { from, to } => format!("delete {} .. {}", text(from), text(to)),
        });
        guards.chain(operations).collect()
    }

    fn registration() -> Record<BrokerImage> {
        Record::new(BrokerImage::default())
    }

    #[test]
    fn registration_requires_free_id_and_unchanged_cluster_key() {
        let value = registration();
        let keys = Keys::under("/k");
        let txn = register(&keys, BrokerId(1), &value, 77, true, ClusterKey::Unchanged(b"x".to_vec()));
        assert_eq!(
            script(&txn),
            [
                "created /k/brokers/live/1 = 0",
                "value /k/cluster = x",
                "put /k/brokers/live/1 lease 77",
                "put /k/brokers/intact/1 lease 0"
            ]
        );
        let cluster = Record::new(ClusterValue::new("c".into(), 0));
        let txn = register(&keys, BrokerId(1), &value, 77, false, ClusterKey::Absent(cluster));
        assert_eq!(
            script(&txn),
            [
                "created /k/brokers/live/1 = 0",
                "created /k/cluster = 0",
                "put /k/brokers/live/1 lease 77",
                "put /k/cluster lease 0"
            ]
        );
    }

    #[test]
    fn change_of_registration_requires_it_as_read_and_keeps_lease() {
        let txn = change_registration(&Keys::under("/k"), BrokerId(1), &registration(), 77, 12);
        assert_eq!(script(&txn), ["changed /k/brokers/live/1 = 12", "put /k/brokers/live/1 lease 77"]);
    }

    #[test]
    fn end_session_requires_broker_epoch_of_dead_process() {
        let entry = ReplicaEntry { id: BrokerId(1), epoch: BrokerEpoch(9) };
        let keys = Keys::under("/k");
        let mut image = ClusterImage::default();
        let alone = ["created /k/brokers/live/1 = 9", "delete /k/brokers/live/1 .. "];
        assert_eq!(script(&end_session(&keys, entry, &image)), alone);
        let epoch = ketcd_base::types::ControllerEpoch(10);
        image.candidates.insert(31, CandidateImage { broker: entry.id, broker_epoch: entry.epoch, epoch });
        let candidacy = "delete /k/controller/000000000000001f .. ";
        assert_eq!(script(&end_session(&keys, entry, &image)), [alone[0], alone[1], candidacy]);
    }

    #[test]
    fn topic_creation_puts_two_keys_for_any_size() {
        let keys = Keys::under("/k");
        let brokers = [ReplicaEntry { id: BrokerId(1), epoch: BrokerEpoch(9) }];
        let txn = create_topic(&keys, id(), &topic(), &brokers, 0);
        assert_eq!(
            script(&txn),
            [
                "changed /k/topics/name/t = 0",
                "changed /k/topics/id/ASNFZ4mrze_-3LqYdlQyEA = 0",
                "created /k/brokers/live/1 = 9",
                "put /k/topics/name/t lease 0",
                "put /k/topics/id/ASNFZ4mrze_-3LqYdlQyEA lease 0",
            ]
        );
        let many: Vec<_> = (0..500).map(|id| ReplicaEntry { id: BrokerId(id), ..brokers[0] }).collect();
        assert_eq!(create_topic(&keys, id(), &topic(), &many, 0).check(), Ok(()));
    }

    #[test]
    fn audit_entries_take_only_free_numbers() {
        let keys = Keys::under("/k");
        let txn = append_audit(&keys, vec![(1001, Vec::new()), (1002, Vec::new())]);
        assert_eq!(
            script(&txn)[1..],
            [
                "created /k/audit/00000000000000001002 = 0",
                "put /k/audit/00000000000000001001 lease 0",
                "put /k/audit/00000000000000001002 lease 0",
            ]
        );
    }
}
