use super::*;
use crate::kraft::{BROKER, TOPIC};

const CLUSTER: &str = concat!(
    r#"/cluster/id {"version":"1","id":"shop"}"#,
    "\n",
    r#"/brokers/topics/t {"version":1,"partitions":{"0":[1,2],"1":[2,1]}}"#,
    "\n",
    r#"/brokers/topics/t/partitions/0/state "#,
    r#"{"controller_epoch":3,"leader":-1,"version":1,"leader_epoch":7,"isr":[2]}"#,
);

/// Reads [`CLUSTER`] and more lines, each a path and its data.
fn with(lines: &str) -> Result<ZooKeeperCluster, Refusal> {
    read(&znodes_with(lines))
}

fn znodes_with(lines: &str) -> Znodes {
    let mut znodes = Znodes::default();
    for line in CLUSTER.lines().chain(lines.lines()) {
        let (path, data) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
        znodes.insert(path.to_owned(), data.into());
    }
    znodes
}

#[test]
fn topic_without_an_id_gets_one_from_cluster_and_name() {
    let id = derived_topic_id("shop", "t");
    let partitions = &with("").unwrap().metadata.topics[&id].partitions;
    assert_eq!((partitions[&0].leader_epoch, &partitions[&0].isr), (7, &vec![2]));
    assert_eq!(partitions[&1].isr, [2, 1], "it has no state yet");
    assert_ne!(id, derived_topic_id("other", "t"));
    assert_ne!(id, derived_topic_id("shop", "u"));
}

#[test]
fn unfinished_work_and_damage_are_refused_by_name() {
    for (line, named) in [
        ("/brokers/ids/7 {}", "registered in ZooKeeper: 7"),
        (r#"/admin/reassign_partitions {"partitions":[{"topic":"t","partition":1}]}"#, "unfinished: t-1"),
        (r#"/brokers/topics/u {"partitions":{"0":[1,2]},"adding_replicas":{"0":[2]}}"#, "unfinished: u-0"),
        (r#"/controller {"brokerid":3000,"kraftControllerEpoch":1}"#, "migration to KRaft"),
        ("/cluster/id", "no cluster"),
        ("/config/topics/t {", "/config/topics/t"),
        (r#"/config/users/a {"config":{"SCRAM-SHA-256":"salt"}}"#, "SCRAM-SHA-256 is malformed"),
        (
            concat!(
                r#"/kafka-acl/Topic/t {"acls":[{"principal":"","permissionType":"No","operation":"All","#,
                r#""host":""}]}"#,
            ),
            "\"No\"",
        ),
    ] {
        let refusal = with(line).unwrap_err().to_string();
        assert!(refusal.contains(named), "{line}: {refusal}");
    }
}

#[test]
fn running_brokers_hide_no_other_refusal() {
    let moving = r#"/brokers/ids/1 {}
        /brokers/topics/u {"partitions":{"0":[1,2]},"adding_replicas":{"0":[2]}}"#;
    let refusal = interpret(&znodes_with(moving), &BTreeSet::new()).unwrap_err();
    assert!(matches!(refusal, Refusal::Reassigning(_)), "{refusal}");

    let cluster = interpret(&znodes_with(moving), &[BrokerId(2)].into()).unwrap();
    assert_eq!(cluster.running, [BrokerId(1)].into());
}

#[test]
fn topic_whose_deletion_is_unfinished_is_listed_and_left_out() {
    let lines = r#"/admin/delete_topics/t
        /config/topics/t {"config":{"retention.ms":"1"}}"#;
    let ZooKeeperCluster { metadata, differences, .. } = with(lines).unwrap();
    assert!(metadata.topics.is_empty() && metadata.configs.is_empty());
    assert_eq!(differences[0].what, "topic t");
}

#[test]
fn what_tools_and_reverted_migrations_leave_behind_is_accepted() {
    for line in [
        r#"/migration {"version":0,"kraft_metadata_offset":41,"kraft_controller_id":3000}"#,
        r#"/controller {"version":2,"brokerid":1,"kraftControllerEpoch":-1}"#,
        "/admin/delete_topics/nothing",
        r#"/admin/reassign_partitions {"partitions":[{"topic":"nothing","partition":0,"replicas":[1]}]}"#,
        r#"/admin/reassign_partitions {"partitions":[{"topic":"t","partition":0,"replicas":[1,2]}]}"#,
        "/config/users/parent",
    ] {
        assert_eq!(with(line).unwrap(), with("").unwrap(), "{line}");
    }
}

#[test]
fn quotas_are_read_in_the_notation_of_java_or_listed() {
    let quota = |value| {
        let cluster =
            with(&format!(r#"/config/users/a {{"config":{{"request_percentage":"{value}"}}}}"#)).unwrap();
        let limit = cluster.metadata.quotas.values().flat_map(BTreeMap::values).next().copied();
        (limit, cluster.differences.len())
    };
    assert_eq!(quota("50f"), (Some(50.0), 0));
    for value in ["NaN", "Infinity", "-1", "0x1p3"] {
        assert_eq!(quota(value), (None, 1), "{value}");
    }
}

#[test]
fn names_of_users_and_clients_are_decoded() {
    let lines = concat!(
        r#"/config/users/CN%3Da%20b {"config":{"SCRAM-SHA-512":"#,
        r#""salt=YQ==,stored_key=Yg==,server_key=Yw==,iterations=4096"}}
        /config/users/<default>/clients/a%2Fb {"config":{"producer_byte_rate":"1.0E7"}}"#,
    );
    let metadata = with(lines).unwrap().metadata;
    assert_eq!(metadata.users[&("CN=a b".to_owned(), 2)].stored_key, "b");
    let entity = vec![("client-id".to_owned(), Some("a/b".to_owned())), ("user".to_owned(), None)];
    assert_eq!(metadata.quotas, [(entity, [("producer_byte_rate".to_owned(), 1e7)].into())].into());
}

#[test]
fn encrypted_settings_are_listed_and_those_of_absent_topics_are_dropped() {
    let lines = r#"/config/brokers/1 {"config":{"ssl.key.password":"salt:YQ==,encryptedPassword:Yg=="}}
        /config/brokers/<default> {"config":{"log.retention.ms":"5"}}
        /config/topics/t {"config":{"retention.ms":"-1"}}
        /config/topics/gone {"config":{"retention.ms":"1"}}"#;
    let ZooKeeperCluster { metadata, differences, .. } = with(lines).unwrap();
    assert!(metadata.configs.into_keys().eq([(TOPIC, "t".to_owned()), (BROKER, String::new())]));
    assert_eq!(differences[0].what, "configuration ssl.key.password in /config/brokers/1");
}

#[test]
fn producer_ids_continue_after_the_last_block() {
    let cluster = with(r#"/latest_producer_id_block {"block_start":"2000","block_end":"2999"}"#).unwrap();
    assert_eq!(cluster.metadata.producer_ids_next, 3000);
}
