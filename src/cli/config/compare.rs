//! `ketcd config compare`: checks, before MirrorMaker 2 starts, that the target cluster would not delete or
//! refuse records that the source cluster keeps. MirrorMaker copies the settings of topics, but not the
//! defaults in the brokers' files, so the command compares the effective values.
//!
//! For example, the source's brokers have `log.retention.ms=-1` in their files, and the target's brokers have
//! the default of 7 days. The target would delete the older records, so the command fails and says what to
//! set.
//!
//! In this file, `old` is a value of the source, and `new` is a value of the target.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use ketcd_client::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ketcd_client::requests::configs::{self, ConfigValue, Resource};
use ketcd_config::ConfigSource;
use ketcd_config::compare::{OFFSETS_RETENTION, RETENTION_KEYS, keeps_less, key_for_all_topics};

use super::mirror_maker::Flow;
use crate::client::security::ClientSecurityArgs;
use crate::prelude::*;

/// The topic settings that can make the target refuse a record, which stops MirrorMaker.
const LIMIT_KEYS: [&str; 3] =
    ["max.message.bytes", "message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];

/// Options of `ketcd config compare`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd config compare mm2.properties
  ketcd config compare mm2.properties --timeout 1m

Run it before MirrorMaker starts. It changes nothing. Exit code 1: the target would delete or refuse what \
the source keeps.")]
pub struct CompareArgs {
    /// The file for connect-mirror-maker, with the addresses and logins of both clusters
    file: PathBuf,
    /// Timeout for connections and responses
    #[arg(
        long,
        value_name = "TIME",
        env = "KETCD_TIMEOUT",
        default_value = "10s",
        value_parser = humantime::parse_duration
    )]
    timeout: Duration,
}

type Values = BTreeMap<String, String>;

/// The ways in which the target would keep less than the source, and the advice for repairing them.
#[derive(Default)]
struct Findings {
    /// The affected topics, by the text of each finding.
    topics: BTreeMap<String, Vec<String>>,
    repairs: BTreeSet<String>,
}

impl Findings {
    fn add(&mut self, topic: &str, what: String, repair: String) {
        self.topics.entry(what).or_default().push(topic.to_owned());
        self.repairs.insert(repair);
    }

    /// Adds a finding if the target's value in `new` keeps less than the source's value `old`. `repair` gets
    /// the source's value, and returns the advice.
    fn compare(&mut self, topic: &str, old: &ConfigValue, new: &Values, repair: impl FnOnce(&str) -> String) {
        let key = &old.key;
        if let Some((old, new)) = old.value.as_ref().zip(new.get(key))
            && keeps_less(old, new)
        {
            self.add(topic, format!("{key} is {new} instead of {old}"), repair(old));
        }
    }

    fn into_outcome(self) -> Outcome {
        if self.topics.is_empty() {
            return Ok(());
        }

        let details = self.topics.iter().map(|(what, topics)| format!("{what}: {}", words::list(topics)));
        Err(Error {
            details: details.collect(),
            remedies: self.repairs.into_iter().collect(),
            ..Error::failure("the target would delete or refuse what the source keeps")
        })
    }
}

/// Runs the command.
pub async fn run(args: CompareArgs) -> Outcome {
    for flow in Flow::all_in(&args.file)? {
        let mut source = connect_to(&flow.source, &args).await?;
        let mut target = connect_to(&flow.target, &args).await?;
        let topics = copied_topics(&flow, &mut source).await?;

        let mut findings = Findings::default();
        compare_topics(&flow, &topics, &mut target, &mut findings).await?;
        check_replication_factor(&flow, &mut target, &mut findings).await?;
        compare_brokers(&mut source, &mut target, &mut findings).await;
        findings.into_outcome()?;

        let compared = count(topics.len(), "topic");
        output::line(format!(
            "{} keeps all that {} keeps of {compared}",
            target.address(),
            source.address()
        ))?;
    }
    Ok(())
}

async fn connect_to(settings: &ClientSecurityArgs, args: &CompareArgs) -> Outcome<Cluster> {
    let missing = || Error::invalid("a cluster has no bootstrap.servers").at(args.file.display());
    let addresses = settings.bootstrap()?.ok_or_else(missing)?.addresses()?;
    Cluster::connect(settings.load()?, addresses, args.timeout).await
}

/// Returns the settings of each topic of the source that MirrorMaker will copy, and prints the names of the
/// other topics.
async fn copied_topics(flow: &Flow, source: &mut Cluster) -> Outcome<BTreeMap<String, Vec<ConfigValue>>> {
    let names = source.all_topics().await?.topics.iter().filter(|topic| !topic.is_internal).map(name_of);
    let (copied, others): (Vec<String>, Vec<String>) = names.partition(|name| flow.copies_topic(name));
    if !others.is_empty() {
        message!("not copied: {}", words::list(others));
    }

    let resources: Vec<Resource> = copied.into_iter().map(Resource::Topic).collect();
    Ok(configs::describe(&mut source.first, &resources, None).await?)
}

async fn compare_topics(
    flow: &Flow,
    topics: &BTreeMap<String, Vec<ConfigValue>>,
    target: &mut Cluster,
    findings: &mut Findings,
) -> Outcome {
    let existing: BTreeSet<String> = target.all_topics().await?.topics.iter().map(name_of).collect();
    let address = target.address().to_owned();
    for (name, old) in topics {
        let name = format!("{}{name}", flow.prefix);
        let exists = existing.contains(&name);
        let new = if exists {
            target.describe_configs(&Resource::Topic(name.clone())).await?
        } else {
            // MirrorMaker also copies the source's dynamic broker defaults, as settings of the topic.
            let copied = old.iter().filter(|value| value.source.is_dynamic() && flow.copies_key(&value.key));
            try_creation(target, &name, copied, findings).await?
        };

        let values = values_of(&new);
        for old in
            old.iter().filter(|old| RETENTION_KEYS.iter().chain(&LIMIT_KEYS).any(|key| *key == old.key))
        {
            let key = &old.key;
            // The key is the topic's own if either cluster sets it on the topic itself.
            let is_own = new.iter().chain([old]).any(|it| it.key == *key && it.source == ConfigSource::Topic);
            findings.compare(&name, old, &values, |value| match (is_own, exists) {
                // Advise a cluster-wide default, because MirrorMaker would remove a topic setting that the
                // source lacks.
                (false, _) => format!("ketcd config set {}={value} -b {address}", key_for_all_topics(key)),
                (true, true) => format!("ketcd config set --topic {name} {key}={value} -b {address}"),
                (true, false) => format!("remove {key} from config.properties.exclude"),
            });
        }
    }
    Ok(())
}

/// Returns the effective values that a new topic with `settings` would have in the target, without creating
/// the topic. If the target refuses the settings, this adds a finding and returns no values.
async fn try_creation(
    target: &mut Cluster,
    name: &str,
    settings: impl Iterator<Item = &ConfigValue>,
    findings: &mut Findings,
) -> Outcome<Vec<ConfigValue>> {
    let settings = settings.map(|it| {
        CreatableTopicConfig::default().with_name(text(&it.key)).with_value(it.value.as_deref().map(text))
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic.with_configs(settings.collect())])
        .with_timeout_ms(target.timeout_ms())
        .with_validate_only(true);
    let controller = target.metadata.controller_id.0;
    let result = target.broker(controller).await?.call(&request).await?.topics.pop().unwrap_or_default();

    if result.error_code == ErrorCode::InvalidConfig.code() {
        let why = result.error_message.unwrap_or_default();
        findings.add(
            name,
            format!("a setting is refused ({why})"),
            "add the refused key to config.properties.exclude".to_owned(),
        );
        return Ok(Vec::new());
    }
    target.check(
        format_args!("topic {name:?} cannot be created"),
        result.error_code,
        &result.error_message,
    )?;

    let hidden = || {
        Error::failure(format!("the target does not show the settings of {name:?}"))
            .help("its user needs DescribeConfigs")
    };
    let rows = result.configs.filter(|rows| !rows.is_empty()).ok_or_else(hidden)?;
    let values = rows.into_iter().map(|row| ConfigValue {
        key: row.name.to_string(),
        value: row.value.map(|value| value.to_string()),
        source: ConfigSource::from_code(row.config_source).unwrap_or(ConfigSource::Other),
        read_only: row.read_only,
        is_hidden: row.is_sensitive,
    });
    Ok(values.collect())
}

async fn check_replication_factor(flow: &Flow, target: &mut Cluster, findings: &mut Findings) -> Outcome {
    let brokers = target.brokers().await?.len();
    if usize::try_from(flow.replication_factor).is_ok_and(|wanted| wanted > brokers) {
        let what = format!(
            "replication.factor is {}, but the target has {}",
            flow.replication_factor,
            count(brokers, "broker")
        );
        findings.add(
            "new topics",
            what,
            format!("start more brokers, or set replication.factor = {brokers}"),
        );
    }
    Ok(())
}

/// Compares `offsets.retention.minutes` of one broker of each cluster. MirrorMaker's logins may lack the
/// permission to describe brokers, so a failed request is only a warning.
async fn compare_brokers(source: &mut Cluster, target: &mut Cluster, findings: &mut Findings) {
    let describe = async |cluster: &mut Cluster| {
        let broker = cluster.brokers().await?.first().copied().unwrap_or_default();
        cluster.describe_configs(&Resource::Broker(broker)).await
    };
    let (old, new) = match tokio::try_join!(describe(source), describe(target)) {
        Ok(both) => both,
        Err(error) => return message!("warning: compare {OFFSETS_RETENTION} yourself: {error}"),
    };

    if let Some(old) = old.iter().find(|old| old.key == OFFSETS_RETENTION) {
        findings.compare("__consumer_offsets", old, &values_of(&new), |value| {
            format!("start the brokers of the target with {OFFSETS_RETENTION}={value}")
        });
    }
}

fn values_of(values: &[ConfigValue]) -> Values {
    values.iter().filter_map(|it| Some((it.key.clone(), it.value.clone()?))).collect()
}
