//! The commands of everyday work give the same results with ketcd and with Apache Kafka: files, groups,
//! copies, sizes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use harness::client::now_ms;
use harness::{Broker, Ports, TIMEOUT, Weight, directory, eventually_blocking, program, skip};
use serde_json::{Value, json};

use crate::clients::family::missing_kafka_or_python;

const FILES: &str = "
kind: KafkaTopic
metadata: {name: orders}
spec: {partitions: 2, replicas: 1, config: {retention.ms: 1h, min.cleanable.dirty.ratio: 0.25}}
---
kind: KafkaUser
metadata: {name: admin}
spec:
  authentication: {type: scram-sha-512}
---
kind: KafkaUser
metadata: {name: alice}
spec:
  authentication: {type: scram-sha-512}
  quotas: {producerByteRate: 1048576}
  authorization: {type: simple, acls: [{resource: {type: topic, name: orders}, operations: [Read, Write]}]}
---
kind: ClusterSettings
spec:
  config: {log.cleaner.threads: 2}
  quotas: [{clientId: batch, quotas: {requestPercentage: 50}}]
";

/// A broker with access rules, whose second listener asks for a login.
struct Server {
    _broker: Broker,
    /// The options for that listener.
    as_admin: String,
    /// The address of the first listener.
    bootstrap: String,
    _ports: Ports,
}

impl Server {
    fn start(is_kafka: bool) -> Self {
        let ports = Ports::reserve();
        let plain = ports.first();
        let sasl = ports.first() + 1;
        let controller = (ports.first() + 2).to_string();
        let listeners = format!("PLAINTEXT://127.0.0.1:{plain},SASL_PLAINTEXT://127.0.0.1:{sasl}");
        let more = if is_kafka { format!(",CONTROLLER://127.0.0.1:{controller}") } else { String::new() };
        let settings = [
            &format!("listeners={listeners}{more}"),
            &format!("advertised.listeners={listeners}"),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,\
             CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms=SCRAM-SHA-512",
            "listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required;",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS;User:admin",
            "group.initial.rebalance.delay.ms=0",
            "offsets.topic.num.partitions=1",
        ];
        let mut arguments: Vec<&str> = settings.into_iter().flat_map(|setting| ["--set", setting]).collect();
        let port = plain.to_string();
        let broker = if is_kafka {
            arguments.extend(["--controller", &controller, "--port", &port]);
            Broker::start_kafka(&arguments)
        } else {
            Broker::start_dev(&arguments)
        };
        let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512 -X \
            sasl.username=admin -X sasl.password=one";
        Self {
            _broker: broker,
            bootstrap: ports.address(),
            as_admin: format!("-b 127.0.0.1:{sasl} {login}"),
            _ports: ports,
        }
    }

    fn command(&self, words: &str) -> Command {
        let mut command = program::command();
        command
            .args(words.split(' '))
            .env("KETCD_BROKERS", &self.bootstrap)
            .env("KETCD_TIMEOUT", format!("{}s", TIMEOUT.as_secs()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// The exit code, stdout and stderr.
    fn run(&self, words: &str, input: &str) -> (i32, String, String) {
        let mut child = self.command(words).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        (output.status.code().unwrap(), stdout, stderr)
    }

    #[track_caller]
    fn ok(&self, words: &str, input: &str) -> String {
        let (code, stdout, stderr) = self.run(words, input);
        assert_eq!(code, 0, "{words}: {stdout}{stderr}");
        stdout
    }

    /// Repeats a command until it succeeds with a wanted output: Apache Kafka shows a change a little after
    /// it has answered.
    #[track_caller]
    fn until(&self, words: &str, is_wanted: impl Fn(&str) -> bool) -> String {
        eventually_blocking(words, || {
            let (code, stdout, stderr) = self.run(words, "");
            if code == 0 && is_wanted(&stdout) { Ok(stdout) } else { Err(stdout + &stderr) }
        })
    }

    fn create(&self, topic: &str, partitions: usize) {
        self.ok(
            &format!("topic create --topic {topic} --partitions {partitions} --replication-factor 1"),
            "",
        );
        self.until(&format!("topic describe {topic} -o plain"), |text| {
            text.lines().filter(|line| line.split('\t').nth(5) == Some("0")).count() == partitions
        });
    }
}

fn files_are_applied_once(server: &Server, folder: &Path) {
    let write = |name: &str, text: &str| std::fs::write(folder.join(name), text).unwrap();
    for (name, text) in [
        ("all.yaml", FILES),
        ("admin.password", "one\n"),
        ("alice.password", "two\n"),
        ("wrong.yml", "kind: KafkaTopic"),
    ] {
        write(name, text);
    }
    let apply = format!("apply -f {}", folder.display());
    let (code, _, errors) = server.run(&apply, "");
    assert!(code == 1 && errors.contains("wrong.yml") && errors.contains("nothing was changed"), "{errors}");
    write("wrong.yml", "");
    let (code, plan, _) = server.run(&format!("{apply} --dry-run"), "");
    assert_eq!((code, plan.lines().count()), (3, 8), "{plan}");
    assert_eq!(server.ok(&apply, ""), plan);
    let apply = format!("{apply} {}", server.as_admin);
    server.until(&format!("{apply} --dry-run"), str::is_empty);

    write("alice.password", "three");
    write("wrong.yml", "kind: KafkaTopic\nmetadata: {name: a-wide}\nspec: {replicas: 3}");
    write(
        "all.yaml",
        &FILES
            .replace("partitions: 2", "partitions: 3")
            .replace("retention.ms: 1h, ", "")
            .replace("Read, ", ""),
    );
    let (code, made, left) = server.run(&apply, "");
    let expected = "~ topic orders, partitions: 2 -> 3\n- topic orders, retention.ms: 3600000\n\
        - rule for User:alice, allow Read on topic orders\n~ user alice, password\n";
    assert_eq!((code, made.as_str()), (1, expected), "{left}");
    assert!(left.contains("1 of 5 changes not made:\n  + topic a-wide") && !left.contains("three"), "{left}");
    write("wrong.yml", "");
    server.until(&format!("{apply} --dry-run"), str::is_empty);

    let exported = server.ok("export", "");
    assert_eq!(server.ok("apply -f - --dry-run", &exported), "");
    assert!(
        ["name: orders", "name: alice", "clientId: batch"].iter().all(|part| exported.contains(part)),
        "{exported}"
    );
}

fn topic_is_copied_without_loss(server: &Server) {
    let headers = json!([{"key": "h", "value": null}, {"key": "h", "value": {"base64": "/w=="}}]);
    let now = now_ms();
    let records = [
        json!({
            "partition": 0, "timestamp": now - 7_200_000, "key": {"base64": "/gA="}, "value": null,
            "headers": headers,
        }),
        json!({"partition": 0, "timestamp": now - 7_300_000, "key": null, "value": "", "headers": []}),
        json!({"partition": 1, "timestamp": now, "key": "", "value": "two\nlines \u{0} é", "headers": []}),
    ];
    let mut lines: String = records.iter().map(|record| format!("{record}\n")).collect();
    for topic in ["source", "copy"] {
        server.create(topic, 2);
        server.ok(&format!("topic produce -t {topic} -i json --keep-partitions"), &lines);
        lines = server.ok(&format!("topic consume --topic {topic} --from-beginning -e -o json"), "");
    }
    let mut copied: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    copied.sort_by_key(|record| record["partition"].as_i64());
    copied.iter_mut().for_each(|record| {
        record.as_object_mut().unwrap().retain(|field, _| records[0].get(field).is_some())
    });
    assert_eq!(copied, records);

    server.ok("group seek late --topic copy --to-earliest --yes", "");
    let lag = server.ok("group lag late", "");
    let mut minutes = 0..=(now_ms() - now) / 60_000;
    assert!(
        minutes.any(|minutes| lag.contains(&format!("total lag: late 3 (2h{minutes}m behind)"))),
        "{lag}"
    );
    let described: Value =
        serde_json::from_str(&server.ok("topic describe copy --size --rate=10ms -o json", "")).unwrap();
    let partition = &described[0]["partitions"][0];
    assert!(
        partition["size_bytes"].as_u64() > Some(60) && partition["records_per_second"] == 0.0,
        "{partition}"
    );
}

fn group_goes_on_where_it_has_stopped(server: &Server) {
    server.create("jobs", 2);
    server.ok("topic produce jobs --partition 0", "a\nb\nc\n");
    assert_eq!(server.ok("topic consume jobs --group readers --from start -n 2", ""), "a\nb\n");
    assert_eq!(server.ok("topic consume jobs --group readers --from start -e", ""), "c\n");

    let mut members = [(); 2].map(|()| server.command("topic consume jobs --group readers").spawn().unwrap());
    server.until("group describe readers", |text| {
        text.contains("Stable") && text.contains("jobs:0") && text.contains("jobs:1")
    });
    for partition in 0..2 {
        server.ok(&format!("topic produce jobs --partition {partition}"), &format!("for {partition}\n"));
    }
    let mut read = members
        .each_mut()
        .map(|member| BufReader::new(member.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap());
    read.sort();
    assert_eq!(read, ["for 0", "for 1"]);
    server.until("group lag readers", |text| text.contains("total lag: readers 0\n"));
    for mut member in members {
        rustix::process::kill_process(
            rustix::process::Pid::from_child(&member),
            rustix::process::Signal::INT,
        )
        .unwrap();
        assert!(member.wait().unwrap().success());
    }
    assert!(server.ok("group describe readers", "").contains("Empty"));
}

fn everyday_work(server: &Server) {
    files_are_applied_once(server, directory().path());
    topic_is_copied_without_loss(server);
    group_goes_on_where_it_has_stopped(server);
    assert_eq!(server.run("topic delete nosuch --yes", "").0, 1);
    assert_eq!(server.ok("topic delete jobs --now --yes", ""), "deleted jobs\n");
    server.ok("user delete alice --yes", "");
}

#[test]
fn everyday_commands_work_with_ketcd() {
    everyday_work(&Server::start(false));
}

#[test]
fn everyday_commands_work_with_apache_kafka() {
    if let Some(why) = missing_kafka_or_python() {
        return skip(&why);
    }
    let _permit = Weight::Heavy.take();
    let server = Server::start(true);
    everyday_work(&server);
    for (words, input, why) in [
        ("apply -f - --prune --yes", "kind: ClusterSettings", "--prune is refused"),
        ("topic undelete orders", "", "this needs a broker of ketcd"),
    ] {
        let (code, _, errors) = server.run(words, input);
        assert!(code == 1 && errors.contains(why), "{words}: {errors}");
    }
}
