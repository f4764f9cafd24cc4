//! `ketcd topic strays` and `ketcd topic adopt`: logs whose topic is not in etcd.

use std::collections::{BTreeMap, BTreeSet};

use ketcd_base::types::TopicId;
use ketcd_broker::admin::adoption::TOPIC_ID_CONFIG;
use ketcd_client::reports::{STRAYS, StrayLog};
use ketcd_client::requests::topics::new_topic;
use ketcd_operations::topic::deleted::deleted;

use super::create::create;
use crate::prelude::*;

/// Options of `ketcd topic strays`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic strays
  ketcd topic strays -o json | jq -r '.[].directory'

Brokers keep logs whose topic is missing in etcd, for example after the data of etcd was lost. They also \
keep records that a newly elected leader lacks. Only strays of that second kind expire, after the retention \
of their topic. ketcd topic adopt creates a topic with these logs and their records. ketcd topic delete --id \
deletes them on all brokers. ketcd log dump prints the records of one log.")]
pub struct StraysArgs {
    #[command(flatten)]
    common: CommonArgs,
}

/// Options of `ketcd topic adopt`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic strays
  ketcd topic adopt ASNFZ4mrze_-3LqYdlQyEA
  ketcd topic adopt ASNFZ4mrze_-3LqYdlQyEA --name orders-before

All brokers with logs of the topic must be running. The most complete replica of each partition becomes its \
leader. The logs do not contain the topic's configuration: set it with -c, or later with ketcd topic alter. \
Without it, the retention has no limit.")]
pub struct AdoptArgs {
    /// Topic id from ketcd topic strays
    #[arg(value_name = "ID", allow_hyphen_values = true)]
    id: TopicId,
    /// Name of the topic [default: its old name]
    #[arg(long, value_name = "TOPIC")]
    name: Option<String>,
    /// Topic configuration (repeatable)
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    configs: Vec<(String, String)>,
    /// Only check whether the topic can be created
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// A stray log, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub(super) struct StrayOfBroker {
    broker: i32,
    #[serde(flatten)]
    pub log: StrayLog,
}

/// Lists the stray logs: one line for each topic, in JSON one entry for each log.
pub async fn run(args: StraysArgs) -> Outcome {
    let strays = find(&mut connect(&args.common.connect).await?).await?;
    let mut topics: BTreeMap<Option<TopicId>, Vec<&StrayOfBroker>> = BTreeMap::new();
    strays.iter().for_each(|stray| topics.entry(stray.log.topic_id).or_default().push(stray));
    args.common.output.print(&strays, |format| {
        let table = Table::new(&["ID", "TOPIC", "PARTITIONS", "SIZE", "BROKERS"]).wide(&["DIRECTORIES"]);
        let table = table.rows(&topics, |(id, strays)| {
            let id = id.map_or_else(|| "unknown".to_owned(), |id| id.to_string());
            let name = strays.iter().find_map(|stray| stray.log.topic.as_ref()).map(|name| name.as_str());
            let partitions: BTreeSet<i32> = strays.iter().map(|stray| stray.log.partition).collect();
            let size = words::bytes(strays.iter().map(|stray| stray.log.size_bytes).sum());
            let brokers: BTreeSet<i32> = strays.iter().map(|stray| stray.broker).collect();
            let directories: Vec<&String> = strays.iter().map(|stray| &stray.log.directory).collect();
            json!([id, name, partitions.len(), size, brokers, directories])
        });
        table.render(format)
    })?;
    match args.common.output.format {
        Format::Json => {}
        _ if topics.is_empty() => message!("no stray logs: the topics of all logs are in etcd"),
        Format::Plain => {}
        _ => print_next_steps(&topics),
    }
    Ok(())
}

fn print_next_steps(topics: &BTreeMap<Option<TopicId>, Vec<&StrayOfBroker>>) {
    let mut missing = 0;
    for (id, strays) in topics {
        match id {
            Some(id) if strays.iter().any(|stray| stray.log.set_aside_ms.is_some()) => {
                message!(
                    "set aside after an election, for the topic's retention.ms if it deletes by age; to read \
                     them: ketcd topic adopt {id} --name NEW"
                );
            }
            _ => missing += 1,
        }
    }
    if missing > 0 {
        message!("{} missing in etcd; for help: ketcd topic strays --help", count(missing, "topic"));
    }
}

async fn find(cluster: &mut Cluster) -> Outcome<Vec<StrayOfBroker>> {
    let mut strays = all(cluster).await?;
    strays.retain(|stray| !stray.log.is_of_deleted_topic);
    Ok(strays)
}

/// Returns the stray logs of all brokers, including the logs of deleted topics that can be undeleted.
pub(super) async fn all(cluster: &mut Cluster) -> Outcome<Vec<StrayOfBroker>> {
    let mut strays = Vec::new();
    for broker in cluster.brokers().await? {
        let logs = cluster.report_of(broker, &STRAYS, &()).await?;
        strays.extend(logs.into_iter().map(|log| StrayOfBroker { broker, log }));
    }
    Ok(strays)
}

/// Creates a topic that adopts the logs.
pub async fn adopt(args: AdoptArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    let name = match args.name {
        Some(name) => name,
        None => {
            let strays = find(&mut cluster).await?;
            let named = strays.into_iter().filter(|stray| stray.log.topic_id == Some(args.id));
            let missing = || {
                Error::failure(format!("no broker has the old name of topic {}", args.id))
                    .help("list the stray logs: ketcd topic strays")
                    .help("give it a name: --name TOPIC")
            };
            named.into_iter().find_map(|stray| stray.log.topic).ok_or_else(missing)?.to_string()
        }
    };
    if cluster.topic(&name).await.is_ok_and(|topic| TopicId::new(topic.topic_id) != Some(args.id)) {
        return Err(Error::failure(format!("topic {name} already exists"))
            .help("give the logs another name: --name TOPIC"));
    }

    let mut configs = args.configs;
    let is_deleted = deleted(&mut cluster).await.unwrap_or_default().iter().any(|topic| topic.id == args.id);
    // The logs do not tell how long their records were to be kept.
    for key in ["retention.ms", "retention.bytes"] {
        if !is_deleted && configs.iter().all(|(given, _)| given != key) {
            message!("note: {name} gets {key}=-1, so that no record expires: ketcd topic alter sets another");
            configs.push((key.to_owned(), "-1".to_owned()));
        }
    }
    configs.push((TOPIC_ID_CONFIG.to_owned(), args.id.to_string()));
    create(&mut cluster, vec![new_topic(&name, -1, -1, &configs)], false, args.dry_run, args.common.output)
        .await
}
