//! `KETCD_ADOPT`: the image adopts the volume of a real Apache Kafka, and gives it back. `services.sh` has
//! the functions that these tests call.

mod check_pod;

use std::path::{Path, PathBuf};

use harness::{peers, repository, skip};

use super::container::Container;

/// The variables of self-hosted Sentry's Kafka, without the variables that configure its text logs.
const SENTRY: &str = "KAFKA_PROCESS_ROLES=broker,controller KAFKA_NODE_ID=1001 \
    KAFKA_CONTROLLER_QUORUM_VOTERS=1001@127.0.0.1:29093 KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER \
    CLUSTER_ID=MkU3OEVBNTcwNTJENDM2Qk KAFKA_INTER_BROKER_LISTENER_NAME=PLAINTEXT \
    KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:29092,INTERNAL://0.0.0.0:9093,EXTERNAL://0.0.0.0:9092,\
    CONTROLLER://0.0.0.0:29093 \
    KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:29092,INTERNAL://kafka:9093,EXTERNAL://kafka:9092 \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,\
    CONTROLLER:PLAINTEXT KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1 KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=1 \
    KAFKA_LOG_RETENTION_HOURS=24 KAFKA_MESSAGE_MAX_BYTES=50000000 KAFKA_MAX_REQUEST_SIZE=50000000";

/// The file that `apache/kafka` uses if the container has no variables, with fewer partitions for offsets.
const APACHE_DEFAULTS: &str = "process.roles=broker,controller node.id=1 \
    controller.quorum.voters=1@localhost:9093 controller.listener.names=CONTROLLER \
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093 advertised.listeners=PLAINTEXT://localhost:9092 \
    offsets.topic.replication.factor=1 offsets.topic.num.partitions=3 log.dirs=/tmp/kraft-combined-logs";

const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const DATA: &str = "/var/lib/kafka/data";
const UNDO: &str = "image KETCD_ADOPT=undo";

/// The variables of a node with both roles. Their names begin with `prefix`.
fn single_node(prefix: &str) -> String {
    let variables = "PROCESS_ROLES=broker,controller NODE_ID=0 CONTROLLER_QUORUM_VOTERS=0@kafka:9093 \
        CONTROLLER_LISTENER_NAMES=CONTROLLER LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 \
        ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092 OFFSETS_TOPIC_REPLICATION_FACTOR=1 \
        OFFSETS_TOPIC_NUM_PARTITIONS=3";
    variables.split(' ').map(|variable| format!("{prefix}{variable}")).collect::<Vec<_>>().join(" ")
}

/// A container with these variables, which can also run the Kafka in the folder `kafka` of the peers. Returns
/// `None` after a skip.
fn start(kafka: &str, variables: &str) -> Option<Container> {
    let jars = peers().join(kafka).join("lib");
    if !jars.exists() {
        skip(&format!("{kafka} is not installed: run `make peers`"));
        return None;
    }
    let java = java_home(kafka).expect("Kafka was installed with Java");
    let options = repository("tests/setup/java.options");

    // Debian's Java has its settings in /etc.
    let in_etc = std::fs::read_dir("/etc").unwrap().map(|entry| entry.unwrap().path());
    let mut mounts: Vec<PathBuf> = in_etc.filter(|path| path.to_string_lossy().contains("/java")).collect();
    mounts.retain(|path| path.is_dir());
    mounts.push(java.clone());

    let mounts = std::env::join_paths(mounts.iter().chain([&jars])).unwrap();
    let variables = format!(
        "SHELL=sh MOUNTS={} JAVA={}/bin/java JAVA_OPTIONS=/tmp/java.options JARS=/jars {variables}",
        mounts.display(),
        java.display(),
    );
    let mut container = Container::start(&variables, "")?;
    container.ok(&format!("mkdir /jars && mount --bind {} /jars", jars.display()));
    container.ok(&format!("cat >$JAVA_OPTIONS <<'END'\n{}END", std::fs::read_to_string(options).unwrap()));
    container.ok("echo 127.0.0.1 kafka zookeeper >>/etc/hosts");
    define_functions(&mut container);
    Some(container)
}

fn define_functions(container: &mut Container) {
    container.ok(&std::fs::read_to_string("tests/system/deploy/adoption/services.sh").unwrap());
}

fn java_home(peer: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let java = std::env::split_paths(&path)
        .find_map(|folder| folder.join(harness::java_for(peer)).canonicalize().ok())?;
    java.ancestors().nth(2).map(Path::to_owned)
}

/// Formats the volume, starts Kafka with the `defaults` of its image, and remembers what it has as `kafka`.
fn fill_kraft(container: &mut Container, defaults: &str, cluster_id: &str) {
    container.ok(&format!("properties {defaults} >/tmp/server.properties && format {cluster_id}"));
    container.ok("start_kafka && fill && remember kafka 300");
}

/// Asserts that the record `only-in-ketcd` can be read after Kafka has got its log `directory` back.
fn assert_set_aside(container: &mut Container, directory: &str) {
    container.ok(&format!("ketcd log dump {directory}/*-future/attempt-1/orders-0 --records >/tmp/dump"));
    container.ok("grep only-in-ketcd /tmp/dump");
}

#[test]
fn killed_kafka_of_sentry_is_adopted_given_back_and_adopted_afresh() {
    // Like Sentry's Kafka 3.6, this version stores another spelling of Sentry's `CLUSTER_ID`.
    let Some(mut container) = start("kafka-3.3", SENTRY) else { return };
    fill_kraft(&mut container, &format!("log.dirs={DATA}"), "$CLUSTER_ID");
    container.fails("image KETCD_ADOPT=true", 1, "a broker uses this directory");
    container.ok(&format!("stop_broker KILL && files {DATA} >/tmp/files"));
    let is_unchanged = format!("files {DATA} | diff /tmp/files -");

    for (variables, reason) in [
        ("", "set KETCD_ADOPT=true"),
        ("KETCD_ADOPT=false", "set KETCD_ADOPT=true"),
        ("KETCD_ADOPT=yes", "must be true, false or undo"),
        ("KETCD_ADOPT=true KETCD_ETCD_ENDPOINTS=http://localhost:2379", "names another one"),
        ("KETCD_ADOPT=true KAFKA_CONTROLLER_QUORUM_VOTERS=1001@kafka:29093,2@kafka:29094", "several nodes"),
        ("KETCD_ADOPT=true KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME=com.example.Policy", "policy"),
        ("KETCD_ADOPT=true KAFKA_LOG_DIRS=/var/lib/kafka/data,/unmounted", "has not used this log directory"),
    ] {
        container.fails(&format!("image {variables}"), 78, reason);
        container.ok(&format!("test ! -e {DATA}/ketcd && {is_unchanged}"));
    }

    container.ok("kafka-storage format -t $CLUSTER_ID -c /etc/kafka/kafka.properties");
    container.ok("start_image KETCD_ADOPT=true && has_state kafka && cat /tmp/ketcd.log");
    container.ok("! grep 'directory ketcd' /tmp/ketcd.log");
    container.ok("grep 'is adopted' /tmp/ketcd.log && ! grep KETCD_ADOPT /tmp/ketcd.log | grep -v undo");
    container.ok("KETCD_ADOPT=true kafka-topics --bootstrap-server kafka:9092 --list | grep -x orders");
    container.ok("echo only-in-ketcd | ketcd topic produce orders -p 0 && remember ketcd 301");
    container.fails(UNDO, 1, "a broker uses this directory");

    for variable in ["KETCD_ADOPT=true", ""] {
        container.ok(&format!("stop_broker && start_image {variable} && has_state ketcd"));
        container.ok("! grep 'is adopted' /tmp/ketcd.log");
    }

    container.ok("stop_broker");
    for _ in 0..2 {
        container.fails(UNDO, 0, "Kafka will NOT have the records that ketcd has accepted");
    }
    container.ok(&format!("{is_unchanged} && restart_kafka && has_state kafka"));
    container.fails(UNDO, 1, "a broker uses this directory");
    container.ok("echo later | ketcd topic produce orders -p 0 && remember later 301 && stop_broker");
    assert_set_aside(&mut container, DATA);

    container.fails("image", 78, "set KETCD_ADOPT=true");
    container.ok("start_image KETCD_ADOPT=true && has_state later && cat /tmp/ketcd.log");

    container.ok(&format!("ketcd adopt --remove-old --data {DATA}/ketcd --yes && test ! -e {DATA}/orders-0"));
    container.ok("stop_broker");
    container.fails(UNDO, 1, "its logs in this directory were removed");
    for variable in ["KETCD_ADOPT=true", ""] {
        container.ok(&format!("start_image {variable} && has_state later && stop_broker"));
    }
}

#[test]
fn adoption_of_several_volumes_and_the_return_are_repeated_after_a_kill() {
    let directories = "KAFKA_LOG_DIRS=/a,/b KAFKA_METADATA_LOG_DIR=/metadata";
    let variables = format!("{} {directories}", single_node("KAFKA_"));
    let Some(mut container) = start("kafka", &variables) else { return };
    container.ok("for volume in /a /b /metadata; do mkdir $volume && mount -t tmpfs volume $volume; done");
    fill_kraft(&mut container, "", CLUSTER_ID);
    container.ok("stop_broker && files /a /b /metadata >/tmp/files");

    container.ok("kill_image_at linkat 3 KETCD_ADOPT=true");
    container.fails("image", 78, "was interrupted");
    container.ok("start_image KETCD_ADOPT=true && has_state kafka && cat /tmp/ketcd.log");
    for volume in ["/a", "/b"] {
        container.ok(&format!("find {volume}/ketcd -name '*.log' -links 2 | grep orders"));
    }
    container.ok("echo new | ketcd topic produce orders && stop_broker");

    container.ok("kill_image_at /^rename 2 KETCD_ADOPT=undo");
    container.fails("image KETCD_ADOPT=true", 78, "if the return to Kafka was interrupted, repeat it");
    container.ok(&format!("{UNDO} && files /a /b /metadata | diff /tmp/files -"));
    container.ok("restart_kafka && has_state kafka && stop_broker");

    container.ok("start_image KETCD_ADOPT=true && ketcd adopt --remove-old --data /a/ketcd,/b/ketcd --yes");
    container.ok("stop_broker && start_image KAFKA_LOG_DIRS=/a,/b,/added && has_state kafka");
}

#[test]
fn kafka_that_is_started_on_an_adopted_volume_fails_and_harms_nothing() {
    let Some(mut container) = start("kafka", "") else { return };
    container.ok("mkdir /tmp/kraft-combined-logs && mount -t tmpfs volume /tmp/kraft-combined-logs");
    fill_kraft(&mut container, APACHE_DEFAULTS, CLUSTER_ID);
    container.ok("stop_broker && start_image KETCD_ADOPT=true && has_state kafka");
    container.ok("echo new | ketcd topic produce orders && remember ketcd 301 && stop_broker");

    container.ok("! start_kafka >/dev/null && grep -q 'not in the form of topic-partition' /tmp/kafka.log");
    container.ok("start_image && has_state ketcd && ! grep 'since it was adopted' /tmp/ketcd.log");
    container.ok("ketcd adopt --remove-old --data /tmp/kraft-combined-logs/ketcd && stop_broker");
    container.ok(&format!("{UNDO} && restart_kafka && has_state kafka"));
}

#[test]
fn volume_of_bitnami_is_adopted_by_its_user_and_never_left_out() {
    if !rustix::process::geteuid().is_root() {
        return skip("only root can run programs as other users");
    }
    let Some(mut container) = start("kafka-3.9", &single_node("KAFKA_CFG_")) else { return };
    let as_bitnami = "AS_USER='setpriv --reuid 1001 --regid 0 --clear-groups'";
    let as_default = "AS_USER='setpriv --reuid 1000 --regid 1000 --clear-groups'";
    container.ok("chmod 755 / && chmod 1777 /tmp && mkdir /bitnami && mount -t tmpfs volume /bitnami");
    container.ok(&format!("mkdir -p /bitnami/kafka/data && chmod 775 /bitnami/kafka/data && {as_bitnami}"));
    fill_kraft(&mut container, "log.dirs=/bitnami/kafka/data", CLUSTER_ID);
    container.ok("stop_broker");

    container.fails(&format!("({as_default}; image KETCD_ADOPT=true)"), 1, r#"add `user: "1001"`"#);
    container.ok("start_image KETCD_ADOPT=true && has_state kafka && cat /tmp/ketcd.log");
    container.ok("echo only-in-ketcd | ketcd topic produce orders -p 0 && stop_broker");
    container.ok("grep ' 0 B to copy' /tmp/ketcd.log");
    container.fails(&format!("({as_default}; image)"), 78, "/bitnami/kafka/data/ketcd");

    container.ok(&format!("{UNDO} && restart_kafka && has_state kafka"));
    // After a clean stop, Kafka appends to a segment that it shares with ketcd's folder.
    container.ok("echo later | ketcd topic produce orders -p 0");
    assert_set_aside(&mut container, "/bitnami/kafka/data");
}

#[test]
fn exported_folder_gives_kafka_the_newer_records_too() {
    let Some(mut container) = start("kafka-3.9", &single_node("KAFKA_")) else { return };
    fill_kraft(&mut container, &format!("log.dirs={DATA}"), CLUSTER_ID);
    container.ok("stop_broker && start_image KETCD_ADOPT=true");
    container.ok("echo new | ketcd topic produce orders && remember ketcd 301");
    container.ok(&format!("ketcd adopt --remove-old --data {DATA}/ketcd --yes && stop_broker"));

    container.ok(&format!("ketcd export-kraft {DATA}/ketcd --kafka 3.9"));
    container.ok(&format!("properties log.dirs={DATA}/ketcd >/tmp/server.properties"));
    container.ok("restart_kafka && has_state ketcd");
}

/// Kafka has a generated broker id, and is killed together with its ZooKeeper.
fn adopt_with_zookeeper(kafka: &str) {
    let variables = "KAFKA_ZOOKEEPER_CONNECT=localhost:2181 KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS=3 \
        KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9092 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1";
    let Some(mut container) = start(kafka, variables) else { return };
    container.ok(&format!("properties log.dirs={DATA} >/tmp/server.properties && start_zookeeper"));
    container.ok("start_kafka && fill && remember kafka 300 && stop_broker KILL && stop_zookeeper");
    container.ok(&format!("files {DATA} >/tmp/files"));

    let wait = "spawn_image KETCD_ADOPT=true && until_image_prints 'waits: ZooKeeper cannot be read'";
    container.ok(&format!("{wait} && stop_broker && test ! -e {DATA}/ketcd"));
    container.ok(&format!("{wait} && start_zookeeper"));
    container.ok("until_image_prints 'waits: brokers are still registered'");
    container.ok("until_image_prints 'Kafka Server started' && has_state kafka && cat /tmp/ketcd.log");

    container.ok("stop_broker && stop_zookeeper && start_image KETCD_ADOPT=true KAFKA_BROKER_ID=1001");
    container.ok("has_state kafka && ! ketcd cluster health 2>&1 | grep 'a cluster of its own'");
    container.ok("echo new | ketcd topic produce orders && stop_broker");

    container.ok(&format!("{UNDO} && files {DATA} | diff /tmp/files -"));
    container.ok("start_zookeeper && restart_kafka && has_state kafka && stop_broker");

    container.ok("start_image KETCD_ADOPT=true && stop_zookeeper");
    container.ok(&format!("ketcd adopt --remove-old --data {DATA}/ketcd --yes && stop_broker"));
    container.fails(UNDO, 1, "its logs in this directory were removed");
    container.ok("start_image KETCD_ADOPT=true && has_state kafka");
}

#[test]
fn adoption_of_kafka_2_8_waits_for_zookeeper_and_for_the_end_of_the_old_session() {
    adopt_with_zookeeper("kafka-2.8");
}

#[test]
fn adoption_of_kafka_3_9_waits_for_zookeeper_and_for_the_end_of_the_old_session() {
    adopt_with_zookeeper("kafka-3.9");
}

#[test]
fn empty_volume_starts_as_usual_and_cannot_be_given_back() {
    let Some(mut container) = Container::start("SHELL=sh KETCD_ADOPT=true", "") else { return };
    define_functions(&mut container);

    container.ok("start_image && grep 'starts empty' /tmp/ketcd.log && fill && remember ketcd 300");
    container.ok(&format!("stop_broker && test -d {DATA}/orders-0 && test ! -e {DATA}/ketcd"));
    container.fails(UNDO, 1, "cannot be given back");
    container.ok("start_image && has_state ketcd && ! grep KETCD_ADOPT /tmp/ketcd.log");
}
