//! `ketcd config describe|set|unset`: the configuration of a running cluster.

use clap::Args;
use ketcd_client::requests::configs::{ConfigValue, Resource};

use super::loggers;
use crate::prelude::*;
use crate::topic::losses::LossArgs;

/// Whose configuration.
#[derive(Debug, Args)]
pub struct ResourceArgs {
    /// Only this broker [default: all brokers]
    #[arg(long, value_name = "ID", conflicts_with_all = ["topic", "group"])]
    broker: Option<i32>,
    /// A topic
    #[arg(long, value_name = "TOPIC", conflicts_with = "group")]
    topic: Option<String>,
    /// A group
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// The log levels of running brokers; the keys are root and modules such as ketcd.log
    #[arg(long, conflicts_with_all = ["topic", "group"])]
    loggers: bool,
}

impl ResourceArgs {
    fn resource(&self) -> Resource {
        match (self.broker, &self.topic, &self.group) {
            (Some(id), _, _) => Resource::Broker(id),
            (_, Some(topic), _) => Resource::Topic(topic.clone()),
            (_, _, Some(group)) => Resource::Group(group.clone()),
            _ => Resource::AllBrokers,
        }
    }
}

/// Options of `ketcd config describe`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ketcd config describe                       # what was set for all brokers at run time
  ketcd config describe --broker 1 --all
  ketcd config describe --loggers
  ketcd config describe --topic orders -o json")]
pub struct DescribeArgs {
    /// Include the values that were not set at run time
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    resource: ResourceArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// Options of `ketcd config set`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ketcd config set log.retention.ms=3d
  ketcd config set --topic orders retention.ms=1h min.insync.replicas=2
  ketcd config set --group workers share.auto.offset.reset=earliest
  ketcd config set --loggers --broker 1 ketcd.log=debug

`ketcd config explain KEY` shows whether a key can change at run time. Set the other keys in the broker's \
file.")]
pub struct SetArgs {
    /// Keys and their values; times such as 7d and sizes such as 1GiB are understood
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = key_value)]
    configs: Vec<(String, String)>,
    #[command(flatten)]
    loss: LossArgs,
    #[command(flatten)]
    resource: ResourceArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Options of `ketcd config unset`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ketcd config unset log.retention.ms
  ketcd config unset --broker 1 log.cleaner.threads
  ketcd config unset --loggers ketcd.log")]
pub struct UnsetArgs {
    /// Keys to remove, so that the broker's file or the default applies again
    #[arg(value_name = "KEY", required = true)]
    keys: Vec<String>,
    #[command(flatten)]
    loss: LossArgs,
    #[command(flatten)]
    resource: ResourceArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Runs `ketcd config describe`.
pub async fn describe(args: DescribeArgs) -> Outcome {
    let mut cluster = connect(&args.common.connect).await?;
    if args.resource.loggers {
        return loggers::describe(&mut cluster, args.resource.broker, args.all, args.common.output).await;
    }

    let resource = args.resource.resource();
    let mut shown = cluster.describe_configs(&resource).await?;
    shown.retain(|config| args.all || config.source.is_dynamic());
    let none = format!("nothing was set at run time for {resource}");
    let table = Table::new(&["KEY", "VALUE", "SET FOR"]).wide(&["CHANGE"]).if_empty(&none);
    args.common.output.list(&shown, table, |ConfigValue { key, value, source, read_only, is_hidden }| {
        let value = if *is_hidden { Some("(hidden)") } else { value.as_deref() };
        json!([key, value, source.name(), if *read_only { "restart" } else { "run time" }])
    })
}

/// Runs `ketcd config set`.
pub async fn set(args: SetArgs) -> Outcome {
    let mut cluster = connect(&args.connect).await?;
    if args.resource.loggers {
        return loggers::set(&mut cluster, args.resource.broker, &args.configs).await;
    }

    let resource = args.resource.resource();
    let changes: Vec<_> =
        args.configs.iter().map(|(key, value)| (key.as_str(), Some(value.as_str()))).collect();
    if let Some(question) = args.loss.question(&mut cluster, &resource, &changes).await? {
        check_before_deleting(&args.connect, &mut cluster).await?;
        confirm(false, &question)?;
    }
    cluster.alter_configs(&resource, changes).await?;
    let keys: Vec<&str> = args.configs.iter().map(|(key, _)| key.as_str()).collect();
    output::line(format!("{resource}: set {}", keys.join(", ")))
}

/// Runs `ketcd config unset`.
pub async fn unset(args: UnsetArgs) -> Outcome {
    let mut cluster = connect_to_delete(&args.connect).await?;
    if args.resource.loggers {
        return loggers::unset(&mut cluster, args.resource.broker, &args.keys).await;
    }

    let resource = args.resource.resource();
    let changes: Vec<_> = args.keys.iter().map(|key| (key.as_str(), None)).collect();
    cluster.check_removals(&resource, &changes).await?;
    if let Some(question) = args.loss.question(&mut cluster, &resource, &changes).await? {
        confirm(false, &question)?;
    }
    cluster.alter_configs(&resource, changes).await?;
    output::line(format!("{resource}: unset {}", args.keys.join(", ")))
}
