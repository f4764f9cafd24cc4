//! The brokers of `ketcd dev` as their clients see them.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use ketcd_client::requests::topics;
use ketcd_config::initial_topics::InitialTopic;

use crate::client::security::ClientSecurityArgs;
use crate::prelude::*;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The line of `-o json`.
#[derive(Debug, Serialize)]
pub struct Ready {
    pub bootstrap: String,
    pub brokers: Vec<ReadyBroker>,
    pub data: PathBuf,
    /// Client settings for ketcd's commands and librdkafka, if any are needed.
    pub command_config: Option<PathBuf>,
    pub java_config: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
pub struct ReadyBroker {
    pub id: i32,
    pub address: String,
    pub admin: Option<String>,
    pub pid: u32,
    /// With this file, `ketcd broker` starts a node of a cluster again.
    pub config: Option<PathBuf>,
}

impl Ready {
    pub fn new(brokers: Vec<ReadyBroker>, data: PathBuf) -> Self {
        let bootstrap = words::list(brokers.iter().map(|broker| &broker.address));
        Self { bootstrap, brokers, data, command_config: None, java_config: None }
    }

    pub fn set_variables(&self, command: &mut Command) {
        command.env("KETCD_BROKERS", &self.bootstrap).env("KAFKA_BOOTSTRAP_SERVERS", &self.bootstrap);
        match &self.command_config {
            Some(path) => command.env("KETCD_COMMAND_CONFIG", path),
            // An inherited file is for another cluster.
            None => command.env_remove("KETCD_COMMAND_CONFIG"),
        };
    }

    /// Creates the topics that do not exist, and waits until every broker knows their leaders.
    pub async fn create_topics(&self, wanted: &[InitialTopic]) -> Outcome {
        if wanted.is_empty() {
            return Ok(());
        }

        let security = ClientSecurityArgs::new(self.command_config.clone());
        for (position, broker) in self.brokers.iter().enumerate() {
            let mut cluster =
                Cluster::connect(security.load()?, vec![broker.address.clone()], TIMEOUT).await?;
            for topic in wanted {
                if position == 0 {
                    create(&mut cluster, topic).await?;
                }
                retry(Some(TIMEOUT), async || check_leaders(&mut cluster, topic.name.as_str()).await).await?;
            }
        }
        Ok(())
    }
}

async fn create(cluster: &mut Cluster, topic: &InitialTopic) -> Outcome {
    let replicas = topic.replicas.map_or(-1, |count| i16::try_from(count).unwrap_or(i16::MAX));
    let policy = topic.cleanup_policy.clone().map(|policy| ("cleanup.policy".to_owned(), policy));
    let new =
        topics::new_topic(topic.name.as_str(), topic.partitions.unwrap_or(-1), replicas, policy.as_slice());

    for result in topics::create(&mut cluster.first, vec![new], false).await?.topics {
        if result.error_code != ErrorCode::TopicAlreadyExists.code() {
            cluster.check(
                format_args!("--topic {} cannot be created", topic.name),
                result.error_code,
                &result.error_message,
            )?;
        }
    }
    Ok(())
}

async fn check_leaders(cluster: &mut Cluster, name: &str) -> Outcome {
    let is_led = |topic: &MetadataResponseTopic| {
        topic.error_code == 0 && topic.partitions.iter().all(|partition| partition.leader_id.0 >= 0)
    };
    if cluster.refresh(Some(&[name]), false).await?.topics.iter().any(is_led) {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Temporary, format!("--topic {name} has a partition without a leader")))
}
