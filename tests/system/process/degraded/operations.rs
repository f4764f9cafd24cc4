//! One table of administrative operations, which runs under each of three faults.
//!
//! An operation must succeed and show its effect. If the fault stands in its way, it may fail with advice
//! instead. The test then follows that advice, after which the effect must show too.

use std::io::Write as _;
use std::path::Path;

use harness::cluster::Options;
use harness::disk::MemoryDisk;
use harness::program::{self, CommandOutput};
use harness::{Cluster, client, directory, eventually};

use crate::process::or_skip;

/// In the commands, `$ETCD` stands for the options that name all members of etcd, and `$FOLDER` for a folder
/// of the test.
struct Operation {
    command: &'static str,
    /// A command that shows the effect, and a text that it prints.
    effect: (&'static str, &'static str),
    /// The words of each refusal that is acceptable, and how to follow its advice.
    advice: &'static [(&'static str, Remedy)],
}

#[derive(Clone, Copy)]
enum Remedy {
    /// Start a fourth broker, and repeat the operation.
    AddBroker,
    /// End the fault, and repeat the operation when the cluster is healthy. The fault then begins again.
    Recover,
}

enum Fault {
    StoppedBroker,
    /// Broker 3 has its logs on this disk.
    FullDisk(MemoryDisk),
    SilentEtcdMember,
}

impl Fault {
    async fn begin(&self, cluster: &mut Cluster) {
        match self {
            Self::StoppedBroker => assert!(cluster.stop(3).success()),
            Self::FullDisk(disk) => {
                let mut filler = std::fs::File::create(disk.path().join("filler")).unwrap();
                while filler.write_all(&[0; 1 << 16]).is_ok() {}
                eventually("health reports the full disk", async || {
                    health(cluster).stdout.contains("log_directory_full")
                })
                .await;
            }
            Self::SilentEtcdMember => cluster.etcd.member(0).freeze(),
        }
    }

    async fn end(&self, cluster: &mut Cluster) {
        match self {
            Self::StoppedBroker => cluster.restart(3).await,
            Self::FullDisk(disk) => std::fs::remove_file(disk.path().join("filler")).unwrap(),
            Self::SilentEtcdMember => cluster.etcd.member(0).thaw(),
        }
        eventually("the cluster is healthy", async || {
            let health = health(cluster);
            if health.code == 0 { Ok(()) } else { Err(health.stdout) }
        })
        .await;
    }
}

fn health(cluster: &Cluster) -> CommandOutput {
    cluster.brokers[&1].run(&["cluster", "health", "-o", "json"])
}

const fn works(command: &'static str, shown_by: &'static str, shows: &'static str) -> Operation {
    Operation { command, effect: (shown_by, shows), advice: &[] }
}

/// An operation that changes nothing: its own output is its effect.
const fn prints(command: &'static str, shows: &'static str) -> Operation {
    works(command, command, shows)
}

/// Later operations build on earlier ones. The topics `orders`, `shrunk` and `doomed` have three records, and
/// `single` has one replica.
const OPERATIONS: &[Operation] = &[
    works("topic create fresh -p 3 -r 3", "topic describe fresh", "3 partitions  replication factor 3"),
    works("topic produce fresh", "topic consume fresh --from start -e", "record"),
    works("topic alter fresh -p 5", "topic describe fresh", "5 partitions  replication factor 3"),
    works("topic alter orders -c retention.ms=1234567", "topic describe orders", "1234567"),
    prints("topic list --size", "orders"),
    works("topic consume orders --group readers --from start -e", "group list", "readers"),
    works("group seek readers --topic orders --to-offset 1 --yes", "group lag readers -o json", "\"lag\": 2"),
    works("group delete readers --yes", "group list -o json", "[]"),
    works("topic trim orders --before 2 --yes", "topic consume orders --from start -c 1", "third"),
    works("topic reassign shrunk -r 2 --wait 1m", "topic describe shrunk", "replication factor 2"),
    works("topic delete doomed --yes", "topic list --deleted", "doomed"),
    works("topic undelete doomed", "topic consume doomed --from start -e", "third"),
    works("config set log.retention.ms=7654321", "config describe", "7654321"),
    works("config set --broker 3 log.cleaner.threads=2", "meta get config $ETCD", "log.cleaner.threads"),
    works("user add alice --password-file $FOLDER/password", "user list", "alice"),
    works("quota set --user alice producer_byte_rate=4096", "quota list", "alice"),
    works("apply -f $FOLDER/topics.yaml --yes", "topic describe applied", "replication factor 3"),
    prints("export", "applied"),
    prints("topic describe single", "replication factor 3"),
    prints("txn list -o json", "[]"),
    Operation {
        command: "cluster elect",
        effect: ("topic consume orders --from start -e", "third"),
        advice: &[("repeat the election when the preferred replica is in sync again", Remedy::Recover)],
    },
    works("cluster drain 3", "meta get config $ETCD", "ketcd.draining"),
    works("cluster drain 3 --undo", "topic consume orders --from start -e", "third"),
    works("meta backup $FOLDER/backups $ETCD", "meta get topics/name $ETCD", "orders"),
    prints("why orders-0 $ETCD", "orders-0"),
    Operation {
        command: "cluster drain 3 --replicas --wait 2m",
        effect: ("topic describe orders", "0 under-replicated"),
        advice: &[("start another broker first", Remedy::AddBroker)],
    },
];

const TOPICS_FILE: &str = "\
kind: KafkaTopic
metadata: {name: applied}
spec: {partitions: 2, replicas: 3}
---
kind: KafkaTopic
metadata: {name: single}
spec: {replicas: 3}
";

/// Starts a cluster with the topics of [`OPERATIONS`], in which `fault` is possible.
async fn start(fault: &Fault) -> Option<Cluster> {
    let settings = vec!["delete.undo.ms=1h".to_owned(), "group.initial.rebalance.delay.ms=0".to_owned()];
    let etcds = if matches!(fault, Fault::SilentEtcdMember) { 3 } else { 1 };
    let options = Options { brokers: 2, etcds, settings, ..Options::default() };
    let mut cluster = or_skip(Cluster::start(options).await)?;

    if let Fault::FullDisk(disk) = fault {
        let logs = disk.path().join("logs");
        std::fs::create_dir(&logs).unwrap();
        std::os::unix::fs::symlink(logs, cluster.data_of(3)).unwrap();
    }
    cluster.add(3).await;

    client::create_on(&cluster.answering(), client::assigned_topic("single", &[&[1]])).await;
    for topic in ["orders", "shrunk", "doomed"] {
        // A full disk frees space by making the deletions of its own topics final.
        let avoids_full_disk = topic == "doomed" && matches!(fault, Fault::FullDisk(_));
        let replicas: &[i32] = if avoids_full_disk { &[1, 2] } else { &[3, 1, 2] };
        client::create_on(&cluster.answering(), client::assigned_topic(topic, &[replicas])).await;
        cluster.brokers[&1].run_with(&["topic", "produce", topic], "first\nsecond\nthird\n").ok();
    }
    Some(cluster)
}

fn run(cluster: &Cluster, folder: &Path, command: &str) -> CommandOutput {
    let mut line = command.replace("$FOLDER", &folder.to_string_lossy());
    if line.contains("$ETCD") {
        line = line
            .replace("$ETCD", &format!("--etcd {} --cluster ketcd --timeout 2s", cluster.etcd.endpoint()));
    } else {
        // An operator's list of brokers may begin with the one that is in trouble.
        let brokers = [3, 1, 2].map(|id| cluster.brokers[&id].bootstrap());
        line.push_str(&format!(" -b {} --timeout 60s", brokers.join(",")));
    }
    program::run_with(&line.split(' ').collect::<Vec<_>>(), "record\n")
}

/// Runs an operation. If it is refused with advice, follows that advice and runs it again.
async fn carry_out(
    cluster: &mut Cluster,
    folder: &Path,
    fault: &Fault,
    operation: &Operation,
) -> CommandOutput {
    let first = run(cluster, folder, operation.command);
    let advice = operation.advice.iter().find(|(words, _)| first.code != 0 && first.stderr.contains(words));

    match advice {
        None => first,
        Some((_, Remedy::AddBroker)) => {
            cluster.add(4).await;
            run(cluster, folder, operation.command)
        }
        Some((_, Remedy::Recover)) => {
            fault.end(cluster).await;
            let repeated = run(cluster, folder, operation.command);
            fault.begin(cluster).await;
            repeated
        }
    }
}

async fn all_operations_work_under(fault: &Fault) {
    let folder = directory();
    std::fs::write(folder.path().join("password"), "secret").unwrap();
    std::fs::write(folder.path().join("topics.yaml"), TOPICS_FILE).unwrap();
    let Some(mut cluster) = start(fault).await else { return };
    fault.begin(&mut cluster).await;

    for operation in OPERATIONS {
        let command = operation.command;
        let output = carry_out(&mut cluster, folder.path(), fault, operation).await;
        assert_eq!(output.code, 0, "ketcd {command}\n{}{}", output.stdout, output.stderr);

        let (shown_by, shows) = operation.effect;
        eventually(&format!("the effect of ketcd {command} shows"), async || {
            let output = run(&cluster, folder.path(), shown_by);
            if output.stdout.contains(shows) { Ok(()) } else { Err(output.stdout + &output.stderr) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operations_work_while_a_broker_is_stopped() {
    all_operations_work_under(&Fault::StoppedBroker).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operations_work_while_a_disk_is_full() {
    let Some(disk) = or_skip(MemoryDisk::mount("96m")) else { return };
    all_operations_work_under(&Fault::FullDisk(disk)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operations_work_while_the_first_member_of_etcd_is_silent() {
    all_operations_work_under(&Fault::SilentEtcdMember).await;
}
