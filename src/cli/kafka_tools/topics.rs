//! `kafka-topics`.

use std::time::Duration;

use ketcd_client::requests::{AdminError, topics};
use regex::Regex;

use super::connection::ServerArgs;
use super::topic_description;
use crate::prelude::*;

/// This tool starts much sooner than a JVM, so it may reach one broker before the others have registered.
const BROKERS_REGISTER_WITHIN: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("action").required(true))]
#[allow(clippy::struct_excessive_bools, reason = "they are the flags of Kafka's tool")]
pub struct TopicsArgs {
    /// Print the names of topics
    #[arg(long, group = "action")]
    list: bool,
    /// Create a topic
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// Print the settings and partitions of topics
    #[arg(long, group = "action")]
    describe: bool,
    /// Add partitions
    #[arg(long, group = "action", requires_all = ["topic", "partitions"])]
    alter: bool,
    /// Delete topics, without a question
    #[arg(long, group = "action", requires = "topic")]
    delete: bool,
    /// A name for --create, otherwise a regular expression
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions
    #[arg(
        long,
        value_parser = clap::value_parser!(i32).range(1..),
        conflicts_with_all = ["list", "describe", "delete"]
    )]
    partitions: Option<i32>,
    /// Number of replicas
    #[arg(
        long,
        value_parser = clap::value_parser!(i16).range(1..),
        conflicts_with_all = ["list", "describe", "delete", "alter"]
    )]
    replication_factor: Option<i16>,
    /// A setting of the new topic (repeatable)
    #[arg(
        long,
        value_name = "KEY=VALUE",
        value_parser = key_value,
        conflicts_with_all = ["list", "describe", "delete", "alter"]
    )]
    config: Vec<(String, String)>,
    /// A topic that exists is no error
    #[arg(long, overrides_with = "if_not_exists")]
    if_not_exists: bool,
    /// A topic that does not exist is no error
    #[arg(long)]
    if_exists: bool,
    /// Leave out internal topics
    #[arg(long)]
    exclude_internal: bool,
    #[command(flatten)]
    server: ServerArgs,
}

pub async fn run(args: TopicsArgs) -> Outcome {
    let outcome = execute(&args).await;
    if let Err(error) = &outcome {
        // Scripts search standard output for this line.
        output::line(format!("Error while executing topic command : {}", error.cause))?;
    }
    outcome
}

async fn execute(args: &TopicsArgs) -> Outcome {
    let mut cluster = args.server.connect().await?;
    if args.create {
        return retry(Some(BROKERS_REGISTER_WITHIN), async || create(&mut cluster, args).await).await;
    }

    let chosen = choose(cluster.all_topics().await?.topics.clone(), args)?;
    let names: Vec<String> = chosen.iter().map(name_of).collect();
    if args.list {
        return if names.is_empty() { output::line("") } else { output::text(&names.into_iter().collect()) };
    }
    if let Some(topic) = &args.topic
        && names.is_empty()
        && !args.if_exists
    {
        return Err(Error::failure(format!("Topic '{topic}' does not exist as expected")));
    }

    match args.partitions {
        Some(total) => extend(&mut cluster, &names, total).await,
        None if args.delete => delete(&mut cluster, &names).await,
        None => topic_description::print(&mut cluster, &chosen).await,
    }
}

/// The topics that the options mean, by name.
fn choose(mut topics: Vec<MetadataResponseTopic>, args: &TopicsArgs) -> Outcome<Vec<MetadataResponseTopic>> {
    topics.retain(|topic| !(args.exclude_internal && topic.is_internal));
    topics.sort_by_cached_key(name_of);
    let Some(pattern) = &args.topic else { return Ok(topics) };

    // Kafka's tool would take `a.b` also for `a-b`.
    if (args.delete || args.alter)
        && let Some(exact) = topics.iter().find(|topic| name_of(topic) == *pattern)
    {
        return Ok(vec![exact.clone()]);
    }

    let pattern = pattern.replace(',', "|").replace(' ', "");
    let pattern = pattern.trim_matches(['"', '\'']);
    let whole_name = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
    let whole_name = whole_name.map_err(|_| Error::invalid(format!("{pattern} is an invalid regex.")))?;
    topics.retain(|topic| whole_name.is_match(&name_of(topic)));
    Ok(topics)
}

async fn create(cluster: &mut Cluster, args: &TopicsArgs) -> Outcome {
    let name = args.topic.as_deref().unwrap_or_default();
    let topic = topics::new_topic(
        name,
        args.partitions.unwrap_or(-1),
        args.replication_factor.unwrap_or(-1),
        &args.config,
    );

    for result in topics::create(&mut cluster.first, vec![topic], false).await?.topics {
        if args.if_not_exists && result.error_code == ErrorCode::TopicAlreadyExists.code() {
            return Ok(());
        }
        check_result(result.error_code, result.error_message.as_deref())?;
    }
    output::line(format!("Created topic {name}."))
}

async fn extend(cluster: &mut Cluster, names: &[String], total: i32) -> Outcome {
    let mut results = Vec::new();
    for name in names {
        match topics::extend(&mut cluster.first, name, total, false).await {
            Err(AdminError::Refused { code, message, .. }) => {
                results.push(check_result(code, message.as_deref()))
            }
            extended => extended?,
        }
    }
    first_error(results)
}

async fn delete(cluster: &mut Cluster, names: &[String]) -> Outcome {
    let results = topics::delete(&mut cluster.first, names, &[]).await?.responses;
    first_error(results.iter().map(|result| check_result(result.error_code, result.error_message.as_deref())))
}

/// Fails if a response has an error code. The cause of the error is only the broker's message, like the
/// message of an exception in Java.
fn check_result(code: i16, message: Option<&str>) -> Outcome {
    check("the request failed", code, message).map_err(|mut error| {
        if let Some(message) = message.or_else(|| Some(ErrorCode::from_code(code)?.message())) {
            message.clone_into(&mut error.cause);
        }
        if code == ErrorCode::InvalidReplicationFactor.code() {
            error.kind = ErrorKind::Temporary;
        }
        error
    })
}
