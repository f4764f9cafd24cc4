use super::*;
use crate::metadata::image::CandidateImage;
use crate::metadata::keys::EpochsFrom;
use crate::metadata::txn::Operation;
use crate::types::{LeaderEpoch, TopicName};

fn topic() -> Record<TopicValue> {
    Record::new(TopicValue {
        name: TopicName::new("t").unwrap(),
        created_ms: 1,
        assignment: vec![vec![BrokerId(1)]; 3],
        epochs: [EpochsFrom { from: 0, brokers: vec![] }].into(),
        leader_epoch: LeaderEpoch(0),
        deleting: false,
        remaining: vec![],
        undo: None,
    })
}

fn id() -> TopicId {
    "ASNFZ4mrze_-3LqYdlQyEA".parse().unwrap()
}

/// Guards and operations as lines.
pub(in crate::metadata) fn script(txn: &GuardedTxn) -> Vec<String> {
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
    let txn = register(&keys, BrokerId(1), &value, 77, true, ClusterKey::Stands(b"x".to_vec()));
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
    let epoch = crate::types::ControllerEpoch(10);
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
fn audit_entries_are_numbered_and_bounded() {
    let keys = Keys::under("/k");
    let entry = Record::new(AuditValue {
        at_ms: 0,
        broker: BrokerId(1),
        who: String::new(),
        what: String::new(),
        revision: 0,
    });
    let txn = append_audit(&keys, 1001, &[entry.clone(), entry], 3);
    assert_eq!(
        script(&txn)[1..],
        [
            "created /k/audit/00000000000000001002 = 0",
            "put /k/audit/00000000000000001001 lease 0",
            "put /k/audit/00000000000000001002 lease 0",
            "delete /k/audit/ .. /k/audit/00000000000000000003",
        ]
    );
}
