//! Runs each case on every server, with brokers that use it.

use std::path::Path;
use std::time::Duration;

use harness::store::{CASE_TIMEOUT, Kind, Server};
use harness::{TIMEOUT, block_on, directory, eventually, skip};
use ketcd::metadata::image::{BrokerImage, ClusterImage, Endpoint};
use ketcd::metadata::{
    ConnectionOptions, DeletionStep, Metadata, MetadataError, MetadataOptions, NewTopic, REQUEST_TIMEOUT,
    SESSION_TTL,
};
use ketcd::types::{BrokerId, TopicId, TopicName, random};
use tempfile::TempDir;

/// A lease that outlasts every test: its expiry neither disturbs a test nor causes the change that one
/// expects.
pub const LONG_TTL: Duration = Duration::from_secs(600);

/// Declares one test per server for each case.
#[macro_export]
macro_rules! on_every_server {
    ($($case:ident),+ $(,)?) => {
        mod embedded {
            $(
                #[test]
                fn $case() {
                    $crate::metadata_broker::server::run(harness::store::Kind::Embedded, super::$case);
                }
            )+
        }
        $crate::on_real_servers!($($case),+);
    };
}

/// Like [`on_every_server`], for servers that are separate processes.
#[macro_export]
macro_rules! on_real_servers {
    ($($case:ident),+ $(,)?) => {
        mod etcd_3_4 {
            $(
                #[test]
                fn $case() {
                    $crate::metadata_broker::server::run(harness::store::Kind::Debian, super::$case);
                }
            )+
        }
        mod etcd_3_7 {
            $(
                #[test]
                fn $case() {
                    $crate::metadata_broker::server::run(harness::store::Kind::Current, super::$case);
                }
            )+
        }
    };
}

/// Runs one case on one server.
pub fn run(kind: Kind, case: impl AsyncFnOnce(&mut Server)) {
    if std::env::var_os("RUST_LOG").is_some() {
        let _ = tracing_subscriber::fmt()
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_writer(std::io::stderr)
            .try_init();
    }
    block_on(async {
        let mut server = match Server::start(kind, None).await {
            Ok(server) => server,
            Err(why) => return skip(&why),
        };
        tokio::time::timeout(CASE_TIMEOUT, case(&mut server)).await.expect("the case ends");
    });
}

/// The options of broker `id`, with its own state directory. None of their limits ends on a busy machine.
pub fn options(endpoint: &str, id: Option<i32>, state: &Path) -> MetadataOptions {
    let registration = BrokerImage {
        host: "host".into(),
        endpoints: vec![Endpoint {
            listener: "PLAINTEXT".into(),
            host: "host".into(),
            port: 9092,
            security_protocol: "PLAINTEXT".into(),
        }],
        directories: vec![random::uuid()],
        incarnation: random::uuid(),
        boot_id: "boot".into(),
        version: "test".into(),
        ..BrokerImage::default()
    };
    let connection = ConnectionOptions::new(vec![endpoint.to_owned()]);
    let mut options = MetadataOptions::new(connection, "test", registration, state.to_owned());
    options.node_id = id.map(BrokerId);
    options.session_ttl = LONG_TTL;
    options.start_timeout = TIMEOUT;
    options.connection.request_timeout = harness::REQUEST_TIMEOUT;
    options
}

/// The default limits, for a broker that shall notice an outage.
pub fn default_limits(options: &mut MetadataOptions) {
    options.session_ttl = SESSION_TTL;
    options.connection.request_timeout = REQUEST_TIMEOUT;
}

/// A broker and its state directory.
pub struct Broker {
    pub metadata: Metadata,
    pub state: TempDir,
}

impl Broker {
    pub async fn start(endpoint: &str, id: i32) -> Self {
        Self::start_with(endpoint, id, |_| {}).await
    }

    pub async fn advance_deletion(&self, topic: TopicId, step: DeletionStep) -> Result<i64, MetadataError> {
        self.metadata.advance_deletions([(topic, step)].into()).await.remove(&topic).unwrap()
    }

    pub async fn start_with(endpoint: &str, id: i32, change: impl FnOnce(&mut MetadataOptions)) -> Self {
        let state = directory();
        let mut options = options(endpoint, Some(id), state.path());
        change(&mut options);
        Self { metadata: Metadata::connect(options).await.unwrap(), state }
    }

    /// Waits until the image meets a condition.
    pub async fn sees(&self, what: &str, wanted: impl Fn(&ClusterImage) -> bool) {
        let mut images = self.metadata.images();
        tokio::time::timeout(TIMEOUT, images.wait_for(|image| wanted(image)))
            .await
            .unwrap_or_else(|_| panic!("the image never showed: {what}"))
            .unwrap();
    }

    /// Waits until a condition on the metadata handle holds.
    pub async fn until(&self, what: &str, wanted: impl Fn(&Metadata) -> bool) {
        eventually(what, async || wanted(&self.metadata)).await;
    }

    /// Waits until etcd takes a new topic. With [`default_limits`] a request may also time out because the
    /// machine is busy.
    pub async fn create_topic(&self, name: &str) {
        let topic = new_topic(name, 1);
        eventually("the topic is created", async || match self.metadata.create_topic(topic.clone()).await {
            Err(error) if error.retriable() => Err(error),
            Ok(_) | Err(MetadataError::AlreadyExists { .. }) => Ok(()),
            Err(error) => panic!("{error}"),
        })
        .await;
        self.sees("the new topic", |image| image.topic(name).is_some()).await;
    }
}

/// A topic on broker 1.
pub fn new_topic(name: &str, partitions: usize) -> NewTopic {
    NewTopic {
        name: TopicName::new(name).unwrap(),
        id: TopicId::new(random::uuid()).unwrap(),
        assignment: vec![vec![BrokerId(1)]; partitions],
        configs: Default::default(),
        adopts_logs_from: None,
        replaces_revision: 0,
        mirror: None,
    }
}
