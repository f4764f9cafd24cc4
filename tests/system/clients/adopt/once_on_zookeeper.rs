//! Kafka 3.9 goes through its own migration from ZooKeeper to KRaft, and moves to ketcd from each state in
//! which an operator may leave it. In all of them, the broker's `meta.properties` says `version=0`.

use std::fs;

use harness::zookeeper::run_to_success;
use harness::{Process, eventually_blocking};

use super::ends_with;
use super::fixture::{Adoption, Kafka, Mode};
use crate::clients::kafka_tools::assert_contains;

const CONTROLLER_ID: i32 = 3000;
const MIGRATING: &str = "zookeeper.metadata.migration.enable=true";

/// The steps of Kafka's manual. Each step that restarts a node leaves a new topic behind.
struct Migration {
    controller: Process,
    kafka: Kafka,
    /// The broker's file before the migration.
    first_settings: String,
    topics: Vec<&'static str>,
}

impl Migration {
    /// Starts a cluster with ZooKeeper, and a controller that waits for the broker. `None` after a skip.
    fn prepare() -> Option<Self> {
        let kafka = Kafka::start(Mode::ZooKeeper, "inter.broker.protocol.version=3.9")?;
        let file = kafka.path("controller.properties");
        let controller = kafka.zookeeper().java("3.9", &["kafka.Kafka", &file]);
        let mut this = Self { controller, first_settings: kafka.settings(), kafka, topics: Vec::new() };
        this.add_topic("before");

        let zookeeper = this.kafka.zookeeper();
        this.configure_controller(&format!("{MIGRATING}\n{}", zookeeper.client_settings()));
        let cluster: serde_json::Value =
            serde_json::from_slice(&zookeeper.get("/cluster/id").unwrap()).unwrap();
        let id = format!("--cluster-id={}", cluster["id"].as_str().unwrap());
        run_to_success(zookeeper.java("3.9", &["kafka.tools.StorageTool", "format", &id, "-c", &file]));
        this.controller.spawn();
        eventually_blocking("the controller has written /migration", || zookeeper.get("/migration"));
        Some(this)
    }

    fn configure_controller(&self, more: &str) {
        let settings = format!(
            "process.roles=controller\nnode.id={CONTROLLER_ID}\nlisteners=CONTROLLER://{}\nlog.dirs={}\n\
             inter.broker.listener.name=PLAINTEXT\nzookeeper.connection.timeout.ms=120000\n{}\n{more}",
            self.kafka.controller.address(),
            self.kafka.path("controller"),
            self.kafka.quorum(CONTROLLER_ID),
        );
        fs::write(self.kafka.path("controller.properties"), settings).unwrap();
    }

    fn add_topic(&mut self, name: &'static str) {
        self.kafka.fill(name, &[&[1]]);
        self.topics.push(name);
    }

    fn restart_broker(&mut self, settings: &str) {
        self.kafka.stop();
        fs::write(&self.kafka.brokers[0].properties, settings).unwrap();
        self.kafka.brokers[0].start();
    }

    /// The controller takes over, and writes to ZooKeeper too.
    fn migrate_metadata(&mut self) {
        self.restart_broker(&format!(
            "{}{}\n{MIGRATING}",
            self.first_settings,
            self.kafka.quorum(CONTROLLER_ID)
        ));
        self.controller.wait_for_line(0, "to DUAL_WRITE state");
        self.add_topic("dual-write");
    }

    fn move_broker_to_kraft(&mut self) {
        let of_zookeeper = ["zookeeper.", "java.", "broker.id", "inter.broker.protocol"];
        let is_kept = |line: &&str| !of_zookeeper.iter().any(|prefix| line.starts_with(prefix));
        let kept: Vec<&str> = self.first_settings.lines().filter(is_kept).collect();
        let quorum = self.kafka.quorum(CONTROLLER_ID);
        self.restart_broker(&format!("{}\n{quorum}\nprocess.roles=broker\nnode.id=1", kept.join("\n")));
        self.add_topic("kraft");
    }

    fn finalize(&mut self) {
        self.controller.stop();
        self.kafka.kill_zookeeper();
        self.configure_controller("");
        self.controller.spawn();
        self.add_topic("finalized");
    }

    /// Leaves `/migration` in ZooKeeper, and an outdated metadata log in the broker's directory.
    fn revert(&mut self) {
        self.kafka.stop();
        self.controller.stop();
        self.kafka.zookeeper().set("/controller", None);
        self.restart_broker(&self.first_settings.clone());
        self.add_topic("reverted");
    }

    /// The check must pass, and ketcd must serve every record at its old offset.
    fn assert_comes_over(&mut self) {
        let read_all =
            |kafka: &Kafka| self.topics.iter().map(|topic| kafka.read(topic, 0)).collect::<Vec<_>>();
        self.kafka.append("before", 0, "last");
        let records = read_all(&self.kafka);
        assert_eq!(records.concat().len(), 100 * (self.topics.len() + 1));
        assert_contains(
            &fs::read_to_string(self.kafka.path("old-1/meta.properties")).unwrap(),
            &["version=0"],
        );

        let adoption = self.kafka.adoption("new");
        adoption.check(0);
        self.kafka.stop();
        adoption.adopt();

        let _ketcd = adoption.broker().started();
        assert_eq!(read_all(&self.kafka), records);
    }
}

#[test]
fn cluster_that_has_finished_its_migration_to_kraft_comes_over() {
    const OUTDATED: &str = "ZooKeeper's metadata is outdated";
    let Some(mut migration) = Migration::prepare() else { return };
    migration.migrate_metadata();
    migration.move_broker_to_kraft();
    migration.finalize();

    let kafka_config = migration.kafka.path("outdated.properties");
    fs::write(&kafka_config, &migration.first_settings).unwrap();
    let with_outdated_file = Adoption { kafka_config, ..migration.kafka.adoption("outdated") };
    assert_contains(&with_outdated_file.check(1), &[OUTDATED]);
    migration.assert_comes_over();
    assert_contains(&ends_with(1, &with_outdated_file.command()), &[OUTDATED]);
}

#[test]
fn cluster_whose_brokers_use_kraft_comes_over_before_the_migration_is_finalized() {
    let Some(mut migration) = Migration::prepare() else { return };
    migration.migrate_metadata();
    migration.move_broker_to_kraft();
    migration.assert_comes_over();
}

#[test]
fn cluster_whose_migration_was_only_prepared_comes_over() {
    let Some(mut migration) = Migration::prepare() else { return };
    migration.controller.stop();
    migration.assert_comes_over();
}

#[test]
fn cluster_whose_migration_was_reverted_comes_over_with_its_newer_topics() {
    let Some(mut migration) = Migration::prepare() else { return };
    migration.migrate_metadata();
    migration.move_broker_to_kraft();
    migration.revert();
    migration.assert_comes_over();

    // Without Kafka's file, the outdated metadata log must not be taken for the truth.
    let kafka = &migration.kafka;
    let command = format!("adopt {} --data {}", kafka.path("old-1"), kafka.path("unchecked"));
    assert_contains(&ends_with(1, &command), &["may have been reverted"]);
}

#[test]
fn unfinished_migration_is_refused_before_and_after_the_stop() {
    let Some(mut migration) = Migration::prepare() else { return };
    migration.migrate_metadata();
    let adoption = migration.kafka.adoption("new");

    assert_contains(&adoption.check(1), &["migration to KRaft"]);
    migration.kafka.stop();
    assert_contains(&ends_with(1, &adoption.command()), &["migration to KRaft"]);
}
