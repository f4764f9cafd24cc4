//! `ketcd adopt --check` refuses, while Kafka runs, what the adoption or a broker's start refuses after the
//! stop.

use std::fs::{self, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, chown};
use std::path::Path;

use harness::disk::{MemoryDisk, files_below};
use harness::{Broker, Ports, block_on, client, eventually_blocking, program, skip};

use super::ends_with;
use super::fixture::{Adoption, Kafka, Mode};
use crate::clients::kafka_tools::assert_contains;

const FIRST_SEGMENT: &str = "00000000000000000000.log";
const OTHER_USER: u32 = 1234;
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const PLAIN_LOGINS: &str = r#"
listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
    required username="admin" password="secret" user_admin="secret";
"#;

/// A move that cannot succeed.
struct Case {
    /// A part of the error, both of the check and of the step that refuses the move.
    cause: &'static str,
    adoption: Adoption,
    step: Step,
    damage: Option<Damage>,
}

/// The command that refuses a move after the stop.
#[derive(Clone, Copy)]
enum Step {
    Adopt,
    Wait,
    Start,
}

/// A change to Kafka's data that lasts while one command runs. A running Kafka does not notice it.
enum Damage {
    File { path: String, content: Vec<u8> },
    Missing { path: String },
    Znode { path: &'static str, data: &'static str },
}

impl Damage {
    /// Flips a bit of the byte at `position`.
    fn flipped_bit(path: String, position: usize) -> Self {
        let mut content = fs::read(&path).unwrap();
        content.truncate(position + 1);
        content[position] ^= 1;
        Self::File { path, content }
    }

    fn during<T>(&self, kafka: &Kafka, work: impl FnOnce() -> T) -> T {
        let result;
        match self {
            Self::File { path, content } => {
                let before = replace_start(path, content);
                result = work();
                replace_start(path, &before);
            }
            Self::Missing { path } => {
                fs::rename(path, kafka.path("aside")).unwrap();
                result = work();
                fs::rename(kafka.path("aside"), path).unwrap();
            }
            Self::Znode { path, data } => {
                let before = kafka.zookeeper().get(path);
                kafka.zookeeper().set(path, Some(data.as_bytes()));
                result = work();
                kafka.zookeeper().set(path, before.as_deref());
            }
        }
        result
    }
}

/// Overwrites the start of a file to which Kafka may be appending. Returns the bytes that were there.
fn replace_start(path: &str, content: &[u8]) -> Vec<u8> {
    let file = fs::File::options().read(true).write(true).open(path).unwrap();
    let mut before = vec![0; content.len()];
    file.read_exact_at(&mut before, 0).unwrap();
    file.write_all_at(content, 0).unwrap();
    before
}

impl Case {
    fn new(cause: &'static str, adoption: Adoption) -> Self {
        Self { cause, adoption, step: Step::Adopt, damage: None }
    }

    fn of_wait(cause: &'static str, adoption: Adoption) -> Self {
        Self { step: Step::Wait, ..Self::new(cause, adoption.with_options("--wait")) }
    }

    fn of_start(cause: &'static str, adoption: Adoption) -> Self {
        Self { step: Step::Start, ..Self::new(cause, adoption) }
    }

    fn with(self, damage: Damage) -> Self {
        Self { damage: Some(damage), ..self }
    }

    fn check_command(&self) -> String {
        format!("{} --check", self.adoption.command())
    }

    fn real_command(&self) -> String {
        match self.step {
            Step::Adopt => format!("{} --yes", self.adoption.command()),
            Step::Wait => self.adoption.command(),
            Step::Start => format!("broker {}", self.adoption.settings_options()),
        }
    }

    /// Runs the command. Returns a complaint unless it fails with the cause, and writes no new files.
    fn complaint(&self, kafka: &Kafka, command: &str) -> Option<String> {
        let written = || {
            let mut files = files_below(Path::new(&self.adoption.new), "");
            files.retain(|path| !path.ends_with(".lock"));
            files
        };
        let before = written();
        let run = || program::ketcd(&command.split(' ').collect::<Vec<_>>());
        let (code, text) = self.damage.as_ref().map_or_else(run, |damage| damage.during(kafka, run));

        let is_right = code != 0 && text.contains(self.cause) && written() == before;
        (!is_right).then(|| format!("expected {:?} of: {command}\nexit code {code}: {text}", self.cause))
    }
}

/// Writes a file that has the settings of Kafka and more lines. Returns its path.
fn file_with(kafka: &Kafka, lines: &str) -> String {
    write_settings(kafka, &format!("{}\n{lines}\n", kafka.settings()))
}

/// Writes a file that has the settings of Kafka except the keys that begin with `prefix`. Returns its path.
fn file_without(kafka: &Kafka, prefix: &str) -> String {
    let settings = kafka.settings();
    let lines: Vec<&str> = settings.lines().filter(|line| !line.starts_with(prefix)).collect();
    write_settings(kafka, &lines.join("\n"))
}

fn write_settings(kafka: &Kafka, text: &str) -> String {
    let path = kafka.path(&format!("{:08x}.properties", crc32fast::hash(text.as_bytes())));
    fs::write(&path, text).unwrap();
    path
}

/// Makes a log directory without logs, whose `meta.properties` has one text replaced. Returns its path.
fn directory_like_the_first(kafka: &Kafka, name: &str, from: &str, to: &str) -> String {
    let meta = fs::read_to_string(kafka.path("old-a/meta.properties")).unwrap();
    fs::create_dir(kafka.path(name)).unwrap();
    fs::write(kafka.path(&format!("{name}/meta.properties")), meta.replace(from, to)).unwrap();
    kafka.path(name)
}

/// The directory of a partition, in whichever log directory Kafka has put it.
fn log_of(kafka: &Kafka, partition: &str) -> String {
    let candidates = ["old-a", "old-b"].map(|directory| kafka.path(&format!("{directory}/{partition}")));
    candidates.into_iter().find(|path| Path::new(path).exists()).unwrap()
}

/// ketcd's settings keep or protect less than Kafka's.
fn of_compared_settings(kafka: &Kafka, right: &Adoption) -> Vec<Case> {
    let kafka_has = |lines| Adoption { kafka_config: file_with(kafka, lines), ..right.clone() };
    let no_broker = Adoption { kafka_config: write_settings(kafka, "num.partitions=3"), ..right.clone() };
    vec![
        Case::new("a retention would shrink", right.clone().with_setting("log.retention.ms=1000")),
        Case::new("ACLs would not be enforced", kafka_has(AUTHORIZER)),
        Case::new(
            "which ketcd cannot run",
            kafka_has("authorizer.class.name=org.openpolicyagent.kafka.OpaAuthorizer"),
        ),
        Case::new("logins would not be enforced", kafka_has(PLAIN_LOGINS)),
        Case::new("Kafka has tiered storage", kafka_has("remote.log.storage.system.enable=true")),
        Case::new("no broker has run with this file alone", no_broker),
    ]
}

/// Kafka and ketcd get the same file, and a broker of ketcd cannot start with it.
fn of_the_start(kafka: &Kafka, right: &Adoption) -> Vec<Case> {
    let both_have = |lines: &str| {
        let file = file_with(kafka, lines);
        Adoption { kafka_config: file.clone(), config: file, ..right.clone() }
    };
    let with_logins =
        |lines: &str| both_have(&format!("{PLAIN_LOGINS}{lines}")).with_setting("etcd.insecure=true");
    let ldap = "listener.name.plaintext.plain.sasl.server.callback.handler.class=com.example.Ldap";
    let oauth = "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER\n\
        listener.name.plaintext.oauthbearer.sasl.server.callback.handler.class=com.example.Keycloak";
    let tls = format!(
        "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT\nssl.keystore.location={}",
        kafka.path("missing.p12")
    );
    vec![
        Case::of_start("has GSSAPI", with_logins("sasl.enabled.mechanisms=PLAIN,GSSAPI")),
        Case::of_start(r#""com.example.Ldap" is refused"#, with_logins(ldap)),
        Case::of_start(r#""com.example.Keycloak" is refused"#, with_logins(oauth)),
        Case::of_start(r#""a.Topics" is refused"#, both_have("create.topic.policy.class.name=a.Topics")),
        Case::of_start(r#""a.Configs" is refused"#, both_have("alter.config.policy.class.name=a.Configs")),
        Case::of_start("the connection to etcd is not encrypted", both_have(PLAIN_LOGINS)),
        Case::of_start("missing.p12: No such file", both_have(&tls)),
    ]
}

fn of_old_directories(kafka: &Kafka, right: &Adoption) -> Vec<Case> {
    let naming = |old: String| Adoption { old, ..right.clone() };
    let also_naming = |more: &str| naming(format!("{} {more}", right.old));
    let other_cluster = directory_like_the_first(kafka, "other-cluster", "cluster.id=", "cluster.id=other");
    // The position is in the first record, which may be the only one of the segment.
    let sealed = Damage::flipped_bit(format!("{}/{FIRST_SEGMENT}", log_of(kafka, "rolled-0")), 70);
    vec![
        Case::new("batch crc is", right.clone().with_options("--verify")).with(sealed),
        Case::new("but its logs are here", right.clone().with_options("--without-broker 1")),
        Case::new("not a directory", also_naming(&kafka.path("misspelled"))),
        Case::new("there is no meta.properties", also_naming(&log_of(kafka, "orders-0"))),
        Case::new("different clusters", also_naming(&other_cluster)),
        Case::new(
            "name all directories",
            naming(right.old.replace(&format!(" {}", kafka.path("old-b")), "")),
        ),
        Case::new("no log of orders-1", right.clone())
            .with(Damage::Missing { path: log_of(kafka, "orders-1") }),
    ]
}

fn of_the_new_directory(kafka: &Kafka, right: &Adoption, small: &MemoryDisk) -> Vec<Case> {
    let into = |new: String| Adoption { new, ..right.clone() };
    fs::create_dir(kafka.path("used")).unwrap();
    fs::write(kafka.path("used/notes.txt"), "mine").unwrap();

    fs::create_dir(kafka.path("other-owner")).unwrap();
    chown(kafka.path("other-owner"), Some(OTHER_USER), Some(OTHER_USER)).unwrap();
    fs::set_permissions(kafka.path("old-a"), Permissions::from_mode(0o700)).unwrap();

    fs::create_dir_all(kafka.path("private/new")).unwrap();
    chown(kafka.path("private/new"), Some(OTHER_USER), Some(OTHER_USER)).unwrap();
    fs::set_permissions(kafka.path("private"), Permissions::from_mode(0o700)).unwrap();
    vec![
        Case::new("may not enter a directory above it", into(kafka.path("private/new"))),
        Case::new("may not read the old one", into(kafka.path("other-owner"))),
        Case::new("also a directory above it", into(format!("{0},{0}/below", right.new))),
        Case::new("the new directory is not empty", into(kafka.path("used"))),
        Case::new("the new directory cannot be used", into(kafka.path("used/notes.txt"))),
        Case::new("has used this directory since it was adopted", into(kafka.path("earlier"))),
        Case::new("must be copied, and only", into(format!("{}/new", small.path().display()))),
    ]
}

fn of_the_wait(right: &Adoption) -> Vec<Case> {
    let in_cluster = |name: &str| Adoption { cluster: name.to_owned(), ..right.clone() };
    let other_id = right.clone().with_setting("node.id=7").with_setting("broker.id=7");
    let other_directory = right.clone().with_setting(&format!("log.dirs={}-other", right.new));
    vec![
        Case::of_wait("but node.id is 7", other_id),
        Case::of_wait("log.dirs does not name the new directory", other_directory),
        Case::of_wait("begin with an empty etcd", in_cluster("earlier")),
        Case::of_wait("begin with an empty etcd", in_cluster("foreign")),
    ]
}

fn of_zookeeper(kafka: &Kafka, right: &Adoption, closed: &Ports) -> Vec<Case> {
    let at = |address: String| right.clone().with_options(&format!("--zookeeper {address}"));
    let with_znode = |cause, path, data| Case::new(cause, right.clone()).with(Damage::Znode { path, data });
    let anonymous =
        write_settings(kafka, &format!("zookeeper.connect={}/kafka", kafka.zookeeper().address()));
    let without_login = Adoption { kafka_config: anonymous, ..right.clone() };
    let without_tls = Adoption { kafka_config: file_without(kafka, "zookeeper.ssl"), ..right.clone() };
    let without_chroot = kafka.zookeeper().client_settings().replace("/kafka\n", "\n");
    let without_chroot = Adoption { kafka_config: file_with(kafka, &without_chroot), ..right.clone() };
    let other_broker = directory_like_the_first(kafka, "other-broker", "broker.id=1", "broker.id=2");
    let two_brokers = Adoption { old: format!("{} {other_broker}", right.old), ..right.clone() };

    let other_id = Damage::File {
        path: format!("{}/partition.metadata", log_of(kafka, "orders-0")),
        content: b"version: 0\ntopic_id: ASNFZ4mrze_-3LqYdlQyEA".to_vec(),
    };
    let old_message = Damage::flipped_bit(format!("{}/{FIRST_SEGMENT}", log_of(kafka, "legacy-0")), 30);
    vec![
        Case::new("ZooKeeper cannot be read", at(closed.address())),
        Case::new("ZooKeeper cannot be read", without_tls),
        Case::new("without the right login", without_login),
        Case::new("ZooKeeper has no cluster of Kafka here", without_chroot),
        with_znode("but ZooKeeper has other", "/cluster/id", r#"{"version":"1","id":"other"}"#),
        with_znode("/config/users/bob cannot be read", "/config/users/bob", "{"),
        Case::new("the log has the topic id", right.clone()).with(other_id),
        Case::new("cannot be converted from an old message format", right.clone()).with(old_message),
        Case::new("--part takes over one broker", two_brokers.with_options("--part")),
    ]
}

fn of_kraft(kafka: &Kafka, right: &Adoption) -> Vec<Case> {
    let without_metadata =
        Adoption { kafka_config: file_without(kafka, "metadata.log.dir"), ..kafka.adoption("new") };
    let metadata_log = kafka.path(&format!("old-metadata/__cluster_metadata-0/{FIRST_SEGMENT}"));
    let topic_id = Damage::Missing { path: format!("{}/partition.metadata", log_of(kafka, "orders-0")) };
    vec![
        Case::new("none of these directories has the cluster's metadata", without_metadata),
        Case::new("metadata cannot be read", right.clone()).with(Damage::flipped_bit(metadata_log, 200)),
        Case::new("partition.metadata is missing", right.clone()).with(topic_id),
    ]
}

/// The move of the cluster that [`start_with_history`] starts, without any mistake.
fn right_adoption(kafka: &Kafka, mode: Mode, name: &str) -> Adoption {
    let mut adoption = kafka.adoption(name);
    if mode == Mode::KRaft {
        adoption.old = format!("{} {}", adoption.old, kafka.path("old-metadata"));
    }
    adoption
}

/// Starts a broker with two log directories that has returned from an earlier move. etcd has the cluster of
/// that move, and a foreign cluster.
fn start_with_history(mode: Mode) -> Option<Kafka> {
    let mut kafka = Kafka::without_brokers(mode)?;
    let settings = match mode {
        // With a newer protocol, Kafka writes no old message formats.
        Mode::ZooKeeper => "inter.broker.protocol.version=2.8".to_owned(),
        Mode::KRaft => format!("metadata.log.dir={}", kafka.path("old-metadata")),
    };
    kafka.add_broker(&[kafka.path("old-a"), kafka.path("old-b")], &settings);
    kafka.fill("orders", &[&[1], &[1]]);
    kafka.run("topic create rolled -c segment.ms=1");
    ["first", "second"].into_iter().for_each(|label| kafka.append("rolled", 0, label));
    if mode == Mode::ZooKeeper {
        block_on(client::create_topic(kafka.address(), "legacy", 1, &[("message.format.version", "0.10.2")]));
        kafka.append("legacy", 0, "first");
    }

    kafka.stop();
    right_adoption(&kafka, mode, "earlier").adopt();
    kafka.start_again("orders");
    kafka.run_with("topic produce orders -p 0", &"large".repeat(100_000));

    let foreign = kafka.home.path().join("foreign");
    Broker::on_etcd(&foreign, &kafka.etcd.endpoint(), &["node.id=1", "cluster.name=foreign"])
        .started()
        .stop();
    Some(kafka)
}

fn check_refuses_what_is_refused_later(mode: Mode) {
    let Ok(small) = MemoryDisk::mount("256k").inspect_err(|why| skip(why)) else { return };
    let Some(mut kafka) = start_with_history(mode) else { return };
    let closed = Ports::reserve();
    let right = right_adoption(&kafka, mode, "new");
    let groups = [
        of_compared_settings(&kafka, &right),
        of_the_start(&kafka, &right),
        of_old_directories(&kafka, &right),
        of_the_new_directory(&kafka, &right, &small),
        of_the_wait(&right),
        match mode {
            Mode::ZooKeeper => of_zookeeper(&kafka, &right, &closed),
            Mode::KRaft => of_kraft(&kafka, &right),
        },
    ];
    let cases = || groups.iter().flatten();

    let mut complaints = Vec::new();
    complaints.extend(cases().filter_map(|case| case.complaint(&kafka, &case.check_command())));
    right.check(0);
    kafka.stop();
    complaints.extend(cases().filter_map(|case| case.complaint(&kafka, &case.real_command())));

    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    right.adopt();
}

#[test]
fn check_refuses_what_is_refused_later_with_zookeeper() {
    check_refuses_what_is_refused_later(Mode::ZooKeeper);
}

#[test]
fn check_refuses_what_is_refused_later_with_kraft() {
    check_refuses_what_is_refused_later(Mode::KRaft);
}

#[test]
fn etcd_of_an_earlier_move_is_refused_by_the_check_and_by_the_copy_of_the_metadata() {
    const CAUSE: &str = "another adoption";
    let Some(mut kafka) = start_with_history(Mode::ZooKeeper) else { return };
    let second = Adoption { cluster: "earlier".to_owned(), ..kafka.adoption("new") };

    assert_contains(&second.check(1), &[CAUSE]);
    kafka.stop();
    ends_with(0, &format!("{} --yes", second.command()));
    assert_contains(&ends_with(1, &second.copy_command(&second.new)), &[CAUSE]);
}

#[test]
fn unfinished_reassignment_is_refused_unless_it_is_cancelled_or_given_up() {
    const CAUSE: &str = "the reassignment of these partitions is unfinished: orders-0";
    let Some(mut kafka) = Kafka::start(Mode::ZooKeeper, "") else { return };
    kafka.fill("orders", &[&[1]]);
    let records = kafka.read("orders", 0);
    let adoption = kafka.adoption("new");

    // Old tools write this request, and the controller waits forever for broker 9.
    let request = r#"{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[1,9]}]}"#;
    kafka.zookeeper().set("/admin/reassign_partitions", Some(request.as_bytes()));
    eventually_blocking("the reassignment begins", || {
        kafka.run("topic reassign -o plain").contains("orders")
    });
    assert_contains(&adoption.check(1), &[CAUSE]);
    kafka.stop();
    assert_contains(&ends_with(1, &adoption.command()), &[CAUSE]);

    let without_target = kafka.adoption("without-target").with_options("--without-broker 9");
    without_target.adopt();
    let mut ketcd = without_target.broker().started();
    assert_eq!(kafka.read("orders", 0), records);
    ketcd.stop();

    kafka.start_again("orders");
    kafka.run("topic reassign orders --cancel");
    adoption.check(0);
    kafka.stop();
    adoption.adopt();
    let _ketcd = adoption.broker().started();
    assert_eq!(kafka.read("orders", 0), records);
}
