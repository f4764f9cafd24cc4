//! The tools of the image `kafka` have the exit codes and the standard output of Kafka's. Each side gets the
//! same lines, on a broker of its own.

use harness::{Broker, program};

use crate::clients::kafka_tools::Tools;

const INPUT: &str = "k1:one\nk2:two\n";

const LINES: &str = "\
kafka-topics --list
kafka-topics --create --topic a.b --partitions 2 --replication-factor 1 --config retention.ms=5 --config \
cleanup.policy=compact,delete --config=segment.ms=7777
kafka-topics --create --topic a.b
kafka-topics --create --topic a.b --if-not-exists
kafka-topics -create --topic=orders
kafka-topics --create --topic abbreviated --replication 1
kafka-topics --create --topic a/b
kafka-topics --create --topic c --config unknown=1
kafka-topics --create
kafka-topics --list --describe
kafka-topics --list --zookeeper localhost:2181
kafka-topics --list --topic a.b,ord.*
kafka-topics --list --topic order
kafka-topics --list --topic (
kafka-topics --alter --topic a.b --partitions 1
kafka-topics --alter --topic a.b --partitions 3
kafka-topics --alter --topic missing --partitions 3 --if-exists
kafka-console-producer --topic orders
kafka-console-producer --topic orders --property parse.key=true --property key.separator=:
kafka-console-consumer --topic orders --from-beginning --max-messages 4 --formatter-property print.key=true
kafka-console-consumer --topic orders --from-beginning --max-messages 3 --group readers-with-a-long-name
kafka-console-consumer --topic orders --timeout-ms 500
kafka-consumer-groups --describe --group readers-with-a-long-name
kafka-consumer-groups --describe --group missing
kafka-consumer-groups --list
kafka-topics --list
kafka-topics --describe --exclude-internal
kafka-topics --describe --topic missing
kafka-topics --describe --topic missing --if-exists
kafka-topics --delete --topic missing
kafka-topics --delete --topic missing --if-exists
kafka-topics --delete --topic a.*
kafka-topics --list --exclude-internal
kafka-cluster cluster-id";

/// Kafka's tools print the lines of these in the order of hash tables.
const UNORDERED_LINES: &str = "\
kafka-topics --create --topic t
kafka-configs --alter --entity-type topics --entity-name t --add-config \
retention.ms=60000,cleanup.policy=[compact,delete],segment.ms=7777
kafka-configs --alter --topic=t --delete-config segment.ms
kafka-configs --alter --topic t --add-config cleanup.policy=compact,delete
kafka-configs --alter --topic t --add-config unknown=1
kafka-configs --alter --topic missing --add-config retention.ms=1
kafka-configs --alter --entity-type topics --add-config retention.ms=1
kafka-configs --describe --entity-type topics
kafka-configs --describe --topic t --all
kafka-configs --alter --entity-type brokers --entity-default --add-config log.retention.ms=5000
kafka-configs --alter --broker 0 --add-config log.retention.ms=6000
kafka-configs --describe --entity-type brokers
kafka-configs --alter --entity-type broker-loggers --entity-name 0 --add-config \
ketcd.log=WARN,ketcd.web=ERROR
kafka-configs --alter --broker-logger 0 --delete-config ketcd.web
kafka-configs --alter --broker-logger 0 --add-config unknown=INFO
kafka-configs --describe --broker-logger 0
kafka-configs --alter --group g --add-config share.auto.offset.reset=earliest
kafka-configs --describe --group g
kafka-configs --alter --user a --add-config SCRAM-SHA-256=[iterations=8192,password=one]
kafka-configs --alter --user a --add-config SCRAM-SHA-512=[password=two]
kafka-configs --alter --user a --add-config SCRAM-SHA-512=[password=two],producer_byte_rate=1
kafka-configs --alter --user a --add-config producer_byte_rate=1024
kafka-configs --alter --user-defaults --add-config request_percentage=12.5
kafka-configs --alter --entity-type users --entity-default --entity-type clients --entity-name c \
--add-config consumer_byte_rate=5
kafka-configs --alter --ip 127.0.0.9 --add-config connection_creation_rate=9
kafka-configs --describe --entity-type users
kafka-configs --describe --entity-type users --entity-type clients
kafka-configs --describe --entity-type ips
kafka-configs --alter --user a --delete-config SCRAM-SHA-256
kafka-configs --describe --user a
kafka-acls --add --allow-principal User:a --allow-principal User:b --operation Read --operation \
DescribeConfigs --topic t
kafka-acls --add --deny-principal User:c --deny-host 127.0.0.9 --topic t --resource-pattern-type PREFIXED
kafka-acls --add --allow-principal User:d --producer --idempotent --consumer --topic u --group g \
--transactional-id x
kafka-acls --add --allow-principal User:e --operation Alter --cluster
kafka-acls --list
kafka-acls --list --topic t
kafka-acls --list --principal User:a
kafka-acls --remove --force --allow-principal User:a --operation Read --topic t
kafka-acls --remove --force --topic u
kafka-acls --add --allow-principal User:a --consumer --topic t
kafka-acls --list";

fn class_of(script: &str) -> String {
    let class = match script {
        "kafka-configs" => return "kafka.admin.ConfigCommand".to_owned(),
        "kafka-acls" => "AclCommand",
        "kafka-topics" => "TopicCommand",
        "kafka-console-producer" => "ConsoleProducer",
        "kafka-console-consumer" => "consumer.ConsoleConsumer",
        "kafka-consumer-groups" => "consumer.group.ConsumerGroupCommand",
        "kafka-cluster" => "ClusterTool",
        _ => "BrokerApiVersionsCommand",
    };
    format!("org.apache.kafka.tools.{class}")
}

#[derive(Debug, PartialEq, Eq)]
struct Answer {
    code: i64,
    lines: Vec<String>,
}

impl Answer {
    /// Leaves out Kafka's warnings, log lines and stack traces, and what is random.
    fn new(code: i64, stdout: &str) -> Self {
        let noise = ["WARNING", "Warning", "Option --", "\tat ", "org.apache.", "java.", "console-consumer-"];
        let is_noise =
            |line: &&str| noise.iter().any(|start| line.starts_with(start)) || line.contains(" ERROR ");
        let without_id = |line: &str| {
            line.trim_end()
                .split('\t')
                .filter(|field| !field.starts_with("TopicId: "))
                .collect::<Vec<_>>()
                .join("\t")
        };

        // Kafka's log has an empty line after a stack trace. All tools share one JVM and its log, so whether
        // such a trace is part of this tool's output depends on what has run before.
        let previous = std::iter::once("").chain(stdout.lines());
        let lines = stdout.lines().zip(previous);
        let lines = lines.filter(|(line, previous)| !(line.is_empty() && previous.starts_with("\tat ")));
        let lines = lines.map(|(line, _)| line).filter(|line| !is_noise(line));
        Self { code, lines: lines.map(without_id).collect() }
    }

    fn sorted(self) -> Self {
        let mut lines: Vec<String> = self.lines.iter().map(|line| line.trim().to_owned()).collect();
        lines.retain(|line| !line.is_empty());
        lines.sort();
        Self { lines, ..self }
    }
}

fn of_kafka(tools: &Tools, line: &str) -> Answer {
    let words: Vec<&str> = line.split(' ').chain(["--bootstrap-server", "@"]).collect();
    let (code, stdout) = tools.stdout_of(&class_of(words[0]), &words[1..], INPUT);
    // An exception that leaves `main` ends a JVM with 1, and is printed on standard error.
    if code < 0 { Answer::new(1, "") } else { Answer::new(code, &stdout) }
}

fn of_ketcd(broker: &Broker, line: &str) -> Answer {
    let line = format!("kafka-tool {line} --bootstrap-server {}", broker.bootstrap());
    let output = program::run_with(&line.split(' ').collect::<Vec<_>>(), INPUT);
    Answer::new(output.code.into(), &output.stdout)
}

fn assert_same_answers(lines: &str, options: &[&str], normalize: fn(Answer) -> Answer) {
    let [for_kafka, for_ketcd] = [(); 2].map(|()| Broker::start_ephemeral(options));
    let Some(tools) = Tools::on(for_kafka.bootstrap()) else { return };

    let answers = lines
        .lines()
        .map(|line| (line, normalize(of_kafka(&tools, line)), normalize(of_ketcd(&for_ketcd, line))));
    let different: Vec<_> = answers.filter(|(_, kafka, ketcd)| kafka != ketcd).collect();
    assert!(different.is_empty(), "{different:#?}");
}

#[test]
fn command_lines_give_what_kafkas_tools_give() {
    assert_same_answers(LINES, &["--set", "cluster.id=4L6g3nShT-eMCtK--X86sw"], |answer| answer);
}

#[test]
fn settings_and_acls_change_as_with_kafkas_tools() {
    let options =
        ["--set", "authorizer.class.name=StandardAuthorizer", "--set", "super.users=User:ANONYMOUS"];
    assert_same_answers(UNORDERED_LINES, &options, Answer::sorted);
}

#[test]
fn api_versions_are_those_that_kafkas_tool_prints() {
    let broker = Broker::start_ephemeral(&[]);
    let Some(tools) = Tools::on(broker.bootstrap()) else { return };

    // Kafka's tool adds what its own version knows.
    let of_broker = |answer: Answer| -> Vec<String> {
        let served = answer.lines.iter().filter(|line| !line.contains("UNSUPPORTED"));
        served.map(|line| line.split(" [usable").next().unwrap().to_owned()).collect()
    };
    let line = "kafka-broker-api-versions";
    assert_eq!(of_broker(of_ketcd(&broker, line)), of_broker(of_kafka(&tools, line)));
}

#[test]
fn deletion_of_a_name_with_a_dot_leaves_similar_topics() {
    let broker = Broker::start_ephemeral(&[]);
    broker.run(&["topic", "create", "a.b", "a-b"]).ok();

    of_ketcd(&broker, "kafka-topics --delete --topic a.b");
    assert_eq!(of_ketcd(&broker, "kafka-topics --list").lines, ["a-b"]);
}

#[test]
fn console_consumer_takes_its_group_and_its_start_from_its_file() {
    let broker = Broker::start_ephemeral(&[]);
    of_ketcd(&broker, "kafka-console-producer --topic t");
    let folder = harness::directory();
    let file = folder.path().join("consumer.properties");
    std::fs::write(&file, "group.id=g\nauto.offset.reset=earliest").unwrap();

    let line =
        format!("kafka-console-consumer --topic t --max-messages 1 --consumer.config {}", file.display());
    for record in INPUT.lines() {
        assert_eq!(of_ketcd(&broker, &line).lines, [record]);
    }
}
