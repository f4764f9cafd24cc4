//! `kafka-console-producer` and `kafka-console-consumer`.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use ketcd_config::value::is_true;
use ketcd_operations::client::records::Acks;
use ketcd_operations::client::{by_leader, no_leader};
use ketcd_protocol::records::compression::Codec;
use ketcd_records::format::Pattern;
use ketcd_records::produce::input::LineFormat;
use ketcd_records::produce::{Producer, Settings};

use super::connection::{API_TIMEOUT, ServerArgs, connect_patiently};
use crate::prelude::*;
use crate::topic::consume::{self, ConsumeArgs};

/// `batch.size` of the Java client.
const BATCH_BYTES: usize = 16 << 10;

#[derive(Debug, clap::Args)]
pub struct ProducerArgs {
    /// Name of the topic
    #[arg(long)]
    topic: String,
    /// parse.key=true, key.separator=TEXT
    #[arg(long, alias = "property", value_name = "KEY=VALUE", value_parser = key_value)]
    reader_property: Vec<(String, String)>,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, clap::Args)]
pub struct ConsumerArgs {
    /// Name of the topic
    #[arg(long)]
    topic: String,
    /// Begin at the start, where the group has no offset
    #[arg(long)]
    from_beginning: bool,
    /// Read as a member of this group
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Stop after this many records
    #[arg(long)]
    max_messages: Option<u64>,
    /// Stop when no record has come for this long
    #[arg(long)]
    timeout_ms: Option<u64>,
    /// print.key=true, key.separator=TEXT
    #[arg(long, alias = "property", value_name = "KEY=VALUE", value_parser = key_value)]
    formatter_property: Vec<(String, String)>,
    #[command(flatten)]
    server: ServerArgs,
}

pub async fn produce(args: ProducerArgs) -> Outcome {
    let separator = key_separator(&args.reader_property, "parse.key")
        .map_err(|error| error.help("see ketcd topic produce --help"))?;
    if separator == Some("") {
        return Err(Error::invalid("key.separator is empty"));
    }
    let is_typed = std::io::stdin().is_terminal();
    let format = LineFormat { separator: separator.map(Into::into), is_typed, ..LineFormat::default() };

    let mut cluster = args.server.connect().await?;
    until_topic_has_leader(&mut cluster, &args.topic, API_TIMEOUT).await?;

    let settings = Settings {
        new_timestamps: false,
        warn: |text| message!("warning: {text}"),
        topic: args.topic,
        headers: Vec::new(),
        partition: None,
        keep_partitions: false,
        compression: Codec::None,
        acks: Acks::All,
        batch_bytes: BATCH_BYTES,
        idempotent: true,
    };
    Producer::open(cluster, &settings)
        .await?
        .write_lines(Box::new(std::io::stdin()), format, &mut drop)
        .await
        .map(drop)
}

pub async fn consume(args: ConsumerArgs) -> Outcome {
    let separator = key_separator(&args.formatter_property, "print.key")
        .map_err(|error| error.help("see ketcd topic consume --help"))?;
    let options = args.server.options();
    let of_file = |key| options.security.other_setting(key);
    let own = ConsumeArgs {
        from_beginning: args.from_beginning
            || of_file("auto.offset.reset")?.is_some_and(|reset| reset == "earliest"),
        group: args.group.or(of_file("group.id")?),
        count: args.max_messages,
        idle_timeout: args.timeout_ms.map(Duration::from_millis),
        ..ConsumeArgs::new(args.topic, Pattern::of_console_consumer(separator), options.clone())
    };

    let mut cluster = connect_patiently(&own.connect).await?;
    let records =
        match until_topic_has_leader(&mut cluster, &own.topic, own.idle_timeout.unwrap_or(Duration::MAX))
            .await
        {
            Ok(()) => consume::print_records(own).await?.records,
            Err(error) if error.kind == ErrorKind::Temporary => {
                message!("warning: {}", error.cause);
                0
            }
            Err(error) => return Err(error),
        };
    message!("Processed a total of {records} messages");
    Ok(())
}

/// `None` unless the property `switch` says that lines have keys.
fn key_separator<'a>(properties: &'a [(String, String)], switch: &str) -> Outcome<Option<&'a str>> {
    let mut has_keys = false;
    let mut separator = "\t";
    for (key, value) in properties {
        match key.as_str() {
            "key.separator" => separator = value,
            _ if key == switch => has_keys = is_true(value),
            _ => return Err(Error::invalid(format!("ketcd's version of this tool has no property {key}"))),
        }
    }
    Ok(has_keys.then_some(separator))
}

/// The Java client lets the broker create a missing topic, or waits until another client creates it. It uses
/// the partitions that have a leader.
async fn until_topic_has_leader(cluster: &mut Cluster, name: &str, limit: Duration) -> Outcome {
    retry(Some(limit), async || {
        for topic in &cluster.refresh(Some(&[name]), true).await?.topics {
            let may_come = [ErrorCode::UnknownTopicOrPartition, ErrorCode::InvalidReplicationFactor]
                .map(ErrorCode::code);
            if may_come.contains(&topic.error_code) {
                return Err(Error::new(ErrorKind::Temporary, format!("topic {name:?} does not exist")));
            }
            check(format_args!("topic {name:?}"), topic.error_code, None)?;

            if by_leader(topic).is_empty() {
                return Err(no_leader(name, 0));
            }
        }
        Ok(())
    })
    .await
}
