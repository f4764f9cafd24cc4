//! `ketcd why`: the state of a partition and why it changed last, from etcd or from a broker.

use std::sync::Arc;

use ketcd_broker::reports::history::{is_about, shown};
use ketcd_broker::reports::why::report;
use ketcd_client::reports::PartitionReport;
use ketcd_metadata::keys::TopicValue;
use ketcd_operations::why::{deleted_topic, deletion_of, from_broker, no_such_partition};

use super::client::bootstrap::{Bootstrap, Source, VARIABLE};
use super::client::security::ClientSecurityArgs;
use super::history;
use super::meta::etcd::EtcdArgs;
use super::prelude::*;

/// Options of `ketcd why`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd why orders-3
  ketcd why orders-3 -b kafka-0:9092
  ketcd why __consumer_offsets-17 --etcd http://etcd-0:2379 --cluster prod
  ketcd why orders-3 -o json | jq .why

ISR/ELR: whether the replica is in sync (isr) or an eligible leader replica (elr, KIP-966). DATA: whether it \
still has the records that it had when it was in sync: intact, unknown (its broker is offline), or maybe \
lost. -o json and -o plain print \"counts\" for intact, \"refuted\" for maybe lost, and \"away\" for offline.

With -b, it also shows the last removal of records for each reason and broker, since the start of that \
broker.")]
pub struct WhyArgs {
    /// Partition, as TOPIC-NUMBER; or a deleted topic, to learn who has deleted it
    #[arg(value_name = "TOPIC-PARTITION")]
    partition: String,
    /// Ask these brokers instead of etcd: HOST[:PORT], separated by commas [default: KETCD_BROKERS, unless an
    /// etcd is named]
    #[arg(short = 'b', long, value_name = "HOST:PORT")]
    bootstrap: Option<String>,
    #[command(flatten)]
    security: ClientSecurityArgs,
    #[command(flatten)]
    etcd: EtcdArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl WhyArgs {
    /// `None` if etcd is to be asked.
    fn brokers(&self) -> Outcome<Option<Bootstrap>> {
        if let Some(list) = self.bootstrap.clone() {
            return Ok(Some(Bootstrap { list, source: Source::CommandLine }));
        }
        if self.etcd.is_named() {
            return Ok(None);
        }

        match std::env::var(VARIABLE) {
            Ok(list) if !list.is_empty() => Ok(Some(Bootstrap { list, source: Source::Variable })),
            _ => self.security.bootstrap(),
        }
    }
}

/// Runs the command.
pub async fn run(args: WhyArgs) -> Outcome {
    let partition = split(&args.partition);
    let (name, index) = partition.unwrap_or((&args.partition, 0));
    let report = match args.brokers()? {
        Some(bootstrap) => {
            let security = args.security.clone();
            let options = ConnectArgs { bootstrap, timeout: args.etcd.timeout, security };
            let mut cluster = connect(&options).await?;
            if let Err(missing @ Error { kind: ErrorKind::Failed, .. }) = cluster.topic(name).await {
                return Err(deletion(&mut cluster, &args.partition, name).await.unwrap_or(missing));
            }
            from_broker(&mut cluster, name, index).await?
        }
        None => from_etcd(&args, name, index).await?,
    };
    if partition.is_none() {
        return Err(Error::invalid(format!("{name:?} is not a partition: name it as TOPIC-NUMBER")));
    }
    args.output.print(&report, |format| match format {
        Format::Plain => replicas_table(&report, format).render(format),
        _ => screen(&report, format),
    })
}

/// Asks for the deletion of the topic `name`, or of a topic whose name is the whole `argument`, such as
/// `orders-2`. Each question makes a broker read the whole history.
async fn deletion(cluster: &mut Cluster, argument: &str, name: &str) -> Option<Error> {
    match deletion_of(cluster, argument).await {
        None if name != argument => deletion_of(cluster, name).await,
        found => found,
    }
}

async fn from_etcd(args: &WhyArgs, name: &str, index: usize) -> Outcome<PartitionReport> {
    let stored = args.etcd.stored()?;
    let (image, audit) = stored.read_state().await.map_err(|error| args.etcd.error(&error))?;
    if image.topics.is_empty() {
        args.etcd.check_cluster(&stored).await?;
    }
    let topic = image.topic(name).ok_or_else(|| {
        let about: Vec<_> = audit.iter().filter(|entry| is_about(entry, name, None)).map(shown).collect();
        let is_kept = |value: &&Arc<TopicValue>| value.name.as_str() == name;
        let undos = image.topic_values.values().filter(is_kept).filter_map(|value| value.undo.as_ref());
        deleted_topic(name, &about, undos.map(|undo| undo.until_ms).max()).unwrap_or_else(|| {
            Error::failure(format!("topic {name:?} does not exist"))
                .help("list the topics: ketcd meta get topics/name")
        })
    })?;
    let state = topic.partitions.get(index).ok_or_else(|| no_such_partition(name, topic.partitions.len()))?;
    Ok(report(&image, topic, index, state, &audit))
}

/// `orders-3`: the topic and the number after the last hyphen.
fn split(partition: &str) -> Option<(&str, usize)> {
    let (topic, index) = partition.rsplit_once('-')?;
    if topic.is_empty() {
        return None;
    }
    Some((topic, index.parse().ok()?))
}

fn screen(report: &PartitionReport, format: Format) -> Screen {
    let leader = match (report.leader, report.led) {
        (Some(leader), true) => format!("led by broker {leader}"),
        (Some(leader), false) => {
            format!("NO LEADER: broker {leader} was the leader, and is offline or has restarted")
        }
        (None, _) => "NO LEADER".to_owned(),
    };
    let mut screen = Screen::line(format!(
        "{}-{}  {leader}  leader epoch {}  topic id {}",
        report.topic, report.partition, report.leader_epoch, report.topic_id
    ));
    screen.push(match report.partition_epoch {
        0 => format!("last change: {}", report.why),
        revision => format!("last change: {} (revision {revision})", report.why),
    });
    if !report.adding.is_empty() || !report.removing.is_empty() {
        screen.push(format!("reassigning: adding {:?}, removing {:?}", report.adding, report.removing));
    }
    if report.recovering {
        screen.push("records may have been lost: the leader has not completed its recovery yet");
    }
    if let Some(last) = report.last_known_leader {
        screen.push(format!("last known leader: broker {last}"));
    }
    if let Some(epoch) = report.unclean_epoch {
        screen.push(format!("last election whose winner may have lacked records: leader epoch {epoch}"));
    }
    screen += replicas_table(report, format).render(format);
    if !report.removals.is_empty() {
        screen = screen.and("") + removals_table(report).render(format);
    }
    if !report.audit.is_empty() {
        let table = history::table().rows(&report.audit, history::cells);
        screen = screen.and("") + table.render(format);
    }
    screen
}

fn removals_table(report: &PartitionReport) -> Table {
    Table::new(&["TIME", "BROKER", "REMOVED OFFSETS", "REASON", "EVIDENCE"]).rows(&report.removals, |it| {
        let last =
            it.end_offset.map_or_else(|| "the end".to_owned(), |end| end.saturating_sub(1).to_string());
        json!([it.at, it.broker, format!("{} to {last}", it.start_offset), it.reason, it.evidence])
    })
}

fn replicas_table(report: &PartitionReport, format: Format) -> Table {
    let table = Table::new(&["REPLICA", "BROKER STATE", "ISR/ELR", "DATA", "ROLE"]);
    table.wide(&["IN-SYNC EPOCH", "BROKER EPOCH"]).rows(&report.replicas, |it| {
        let role = match (it.leader, it.preferred) {
            (true, true) => "leader, preferred",
            (true, false) => "leader",
            (false, true) => "preferred",
            (false, false) => "",
        };
        let state = output::state_label(&it.state, format);
        let data = it.standing.as_deref().map(|data| output::state_label(data, format));
        json!([it.broker, state, it.member, data, role, it.entry_epoch, it.broker_epoch])
    })
}

#[cfg(test)]
mod tests {
    use ketcd_base::types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, TopicId, TopicName};
    use ketcd_metadata::image::{BrokerImage, ClusterImage, PartitionImage, ReplicaEntry, TopicImage};
    use ketcd_metadata::keys::AuditValue;
    use uuid::Uuid;

    use super::*;

    const fn entry(id: i32) -> ReplicaEntry {
        ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(10) }
    }

    fn world() -> (ClusterImage, TopicImage) {
        let mut image = ClusterImage::default();
        for id in [2, 3] {
            let broker = BrokerImage { draining: id == 3, ..BrokerImage::of(BrokerId(id), BrokerEpoch(10)) };
            image.brokers.insert(BrokerId(id), Arc::new(broker));
        }
        image.intact.insert(BrokerId(3), BrokerEpoch(11));
        let state = PartitionImage {
            replicas: vec![BrokerId(1), BrokerId(2), BrokerId(3)],
            leader: Some(entry(2)),
            leader_epoch: LeaderEpoch(4),
            isr: vec![entry(2), entry(3)],
            elr: vec![entry(1)],
            why: "broker 2 elected: in sync, the leader is gone".to_owned(),
            partition_epoch: PartitionEpoch(77),
            ..PartitionImage::assigned(Vec::new())
        };
        let id = TopicId::new(Uuid::from_u128(1)).unwrap();
        let name = TopicName::new("or-ders").unwrap();
        let partitions = vec![Arc::new(state)];
        (image, TopicImage { id, name, mod_revision: 5, deleting: false, partitions })
    }

    fn audit(what: &str) -> AuditValue {
        AuditValue {
            at_ms: 1_700_000_000_000,
            broker: BrokerId(1),
            who: "me".into(),
            what: what.into(),
            revision: 9,
        }
    }

    #[test]
    fn partition_number_follows_last_hyphen() {
        assert_eq!(split("orders-3"), Some(("orders", 3)));
        assert_eq!(split("a-b-10"), Some(("a-b", 10)));
        for wrong in ["orders", "orders-", "-3", "orders-x", "orders--"] {
            assert_eq!(split(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn screen_shows_leader_replicas_in_sync_and_reason() {
        let (image, topic) = world();
        let trail =
            [audit("created topic or-ders with 1 partition"), audit("created topic or with 1 partition")];
        let report = report(&image, &topic, 0, &topic.partitions[0], &trail);
        assert_eq!(
            screen(&report, Format::Table),
            "\
or-ders-0  led by broker 2  leader epoch 4  topic id AAAAAAAAAAAAAAAAAAAAAQ
last change: broker 2 elected: in sync, the leader is gone (revision 77)
REPLICA  BROKER STATE  ISR/ELR  DATA        ROLE
1        offline       elr      unknown     preferred
2        alive         isr      intact      leader
3        draining      isr      maybe lost  -

TIME                      CHANGED BY  CHANGE
2023-11-14T22:13:20.000Z  me          created topic or-ders with 1 partition
"
        );
    }

    #[test]
    fn restore_is_the_last_change_of_a_partition_that_waits_for_logs() {
        let (mut image, topic) = world();
        image.restored_revision = 80;
        let state = PartitionImage { leader: None, ..PartitionImage::clone(&topic.partitions[0]) };

        let why = report(&image, &topic, 0, &state, &[]).why;
        assert!(why.starts_with("etcd was restored"), "{why}");
    }

    #[test]
    fn record_that_was_written_without_a_reason_is_shown_as_created() {
        let (image, topic) = world();
        let state = PartitionImage { why: String::new(), ..PartitionImage::clone(&topic.partitions[0]) };

        assert_eq!(report(&image, &topic, 0, &state, &[]).why, "as the topic was created");
    }

    #[test]
    fn audit_entry_is_shown_if_it_names_topic_or_partition() {
        let about = |what: &str| is_about(&audit(what), "orders", Some(3));
        assert!(about("deleted topic orders"));
        assert!(about("reassigned a-1 to [1], orders-3 to [1, 2]"));
        assert!(about("changed configuration of topic orders: retention.ms"));
        assert!(!about("reassigned orders-33 to [1]") && !about("created topic orders2 with 1 partition"));
        assert!(
            !about("changed credentials of user orders")
                && !about("changed credentials of user a topic orders")
        );
        assert!(
            !about("created topic orders-3 with 1 partition")
                && !about("changed configuration of group orders: a")
        );
        assert!(!is_about(&audit("created topic a with 1 partition"), "with", Some(0)));
    }
}
