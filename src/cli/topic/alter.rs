//! `ketcd topic alter`: CreatePartitions and IncrementalAlterConfigs.

use ketcd_client::requests::configs::Resource;
use ketcd_client::requests::topics;

use super::losses::LossArgs;
use crate::prelude::*;

/// Options of `ketcd topic alter`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd topic alter orders -p 24
  ketcd topic alter orders -c retention.ms=3600000 -c min.insync.replicas=2
  ketcd topic alter orders --delete-config retention.ms")]
#[group(id = "change", required = true, multiple = true, args = ["partitions", "set", "unset"])]
pub struct AlterArgs {
    /// Name of the topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// New number of partitions, which must be higher than the current one
    #[arg(short = 'p', long, value_name = "N")]
    partitions: Option<i32>,
    /// Set a configuration (repeatable)
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
    /// Remove a configuration, so that the broker's value applies (repeatable)
    #[arg(long = "delete-config", value_name = "KEY")]
    unset: Vec<String>,
    #[command(flatten)]
    loss: LossArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// What was changed, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct Altered {
    name: String,
    partitions: Option<i32>,
    configs_set: Vec<String>,
    configs_deleted: Vec<String>,
}

/// Runs the command.
pub async fn run(args: AlterArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    if !args.set.is_empty() || !args.unset.is_empty() {
        let set = args.set.iter().map(|(key, value)| (key.as_str(), Some(value.as_str())));
        let changes: Vec<_> = set.chain(args.unset.iter().map(|key| (key.as_str(), None))).collect();
        let resource = Resource::Topic(args.topic.clone());
        cluster.check_removals(&resource, &changes).await?;
        if let Some(question) = args.loss.question(&mut cluster, &resource, &changes).await? {
            check_before_deleting(&args.common.connect, &mut cluster).await?;
            confirm(false, &question)?;
        }
        cluster.alter_configs(&resource, changes).await?;
    }
    if let Some(total) = args.partitions {
        topics::extend(&mut cluster.first, &args.topic, total, false).await?;
    }
    let altered = Altered {
        name: args.topic,
        partitions: args.partitions,
        configs_set: args.set.into_iter().map(|(key, _)| key).collect(),
        configs_deleted: args.unset,
    };
    args.common.output.print(&altered, |_| Screen::line(sentence(&altered)))
}

fn sentence(altered: &Altered) -> String {
    let Altered { name, partitions, configs_set, configs_deleted } = altered;
    let partitions = partitions.and_then(|number| usize::try_from(number).ok());
    let parts = [
        partitions.map(|number| count(number, "partition")),
        (!configs_set.is_empty()).then(|| format!("set {}", configs_set.join(", "))),
        (!configs_deleted.is_empty()).then(|| format!("unset {}", configs_deleted.join(", "))),
    ];
    format!("altered {name}: {}", parts.into_iter().flatten().collect::<Vec<_>>().join("; "))
}
