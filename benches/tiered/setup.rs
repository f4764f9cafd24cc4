//! The measured brokers with their stores.

use std::path::Path;
use std::time::Duration;

use harness::bucket::Bucket;
use harness::measure::start_broker;
use harness::{Broker, Ports, directory};
use tempfile::TempDir;

/// What is added to each call where the store stands for one in a cloud.
pub const LATENCY: Duration = Duration::from_millis(30);

/// Copies and deletions happen during a measurement, not after it.
const SETTINGS: [&str; 3] = [
    "remote.log.manager.task.interval.ms=500",
    "log.retention.check.interval.ms=500",
    "log.segment.delete.delay.ms=0",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    KetcdS3,
    KetcdFolder,
    Kafka,
}

impl Subject {
    pub const ALL: [Self; 3] = [Self::KetcdS3, Self::KetcdFolder, Self::Kafka];

    pub const fn name(self) -> &'static str {
        match self {
            Self::KetcdS3 => "ketcd, S3",
            Self::KetcdFolder => "ketcd, folder",
            Self::Kafka => "Kafka, folder",
        }
    }
}

/// What to start.
pub struct Plan {
    pub subject: Subject,
    pub nodes: u32,
    /// Whether calls to S3 go through the proxy that counts and delays them.
    pub uses_proxy: bool,
    /// More settings for ketcd.
    pub settings: Vec<String>,
    /// Gets the logs, and the store if that is a folder.
    pub data: TempDir,
}

impl Plan {
    pub fn of(subject: Subject) -> Self {
        Self { subject, nodes: 1, uses_proxy: true, settings: Vec::new(), data: directory() }
    }

    pub fn start(self) -> Setup {
        let folder = self.data.path().join("remote");
        std::fs::create_dir(&folder).expect("a folder");
        let bucket = (self.subject == Subject::KetcdS3).then(|| Bucket::start_alone().expect("an S3 server"));
        let brokers = match &bucket {
            Some(bucket) => {
                let direct = format!("remote.storage.endpoint={}", bucket.direct_endpoint());
                let mut store = bucket.settings();
                store.extend((!self.uses_proxy).then_some(direct));
                vec![self.start_ketcd(&store)]
            }
            None if self.subject == Subject::Kafka => self.start_kafka(&folder),
            None => vec![self.start_ketcd(&[format!("remote.storage.url=file://{}", folder.display())])],
        };
        Setup { brokers, bucket, data: self.data }
    }

    /// Several nodes are children of this process.
    fn start_ketcd(&self, store: &[String]) -> Broker {
        let nodes = self.nodes.to_string();
        let settings = SETTINGS.into_iter().chain(store.iter().chain(&self.settings).map(String::as_str));
        let arguments: Vec<_> =
            settings.flat_map(|setting| ["--set", setting]).chain(["--nodes", &nodes]).collect();
        start_broker(&self.data.path().join("logs"), &arguments)
    }

    fn start_kafka(&self, folder: &Path) -> Vec<Broker> {
        let controller = Ports::reserve();
        let port = controller.first().to_string();
        let start = |node: String| {
            let data = self.data.path().join(&node);
            std::fs::create_dir(&data).expect("a directory");
            let mut broker = Broker::kafka(&data, &["--tiered", "--node", &node, "--controller", &port]);
            broker.add_settings(&SETTINGS);
            broker.add_settings(&[
                &format!("rsm.config.dir={}", folder.display()),
                "log.initial.task.delay.ms=0",
                // Without a delay, a produce to Kafka can fail with KAFKA_STORAGE_ERROR under this load.
                "log.segment.delete.delay.ms=60000",
            ]);
            broker.started()
        };
        (1..=self.nodes).map(|node| start(node.to_string())).collect()
    }
}

/// Dropping it ends the processes and removes their files.
pub struct Setup {
    brokers: Vec<Broker>,
    pub bucket: Option<Bucket>,
    data: TempDir,
}

impl Setup {
    /// The one that clients connect to.
    pub fn broker(&self) -> &Broker {
        &self.brokers[0]
    }

    /// The CPU seconds of [`Setup::broker`]. The steps of `/proc` are too coarse for single requests.
    pub fn cpu_seconds(&self) -> f64 {
        let mut clock = 0;
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        let pid = self.broker().pid().cast_signed();
        // SAFETY: each call only writes to the variable that it is given.
        let is_read = unsafe {
            libc::clock_getcpuclockid(pid, &raw mut clock) == 0
                && libc::clock_gettime(clock, &raw mut time) == 0
        };
        assert!(is_read, "the broker runs");
        time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
    }

    /// Writes all data to the disk, so that the next measurement does not pay for that.
    pub fn write_back(&self) {
        rustix::fs::syncfs(std::fs::File::open(&self.data).expect("a directory"))
            .expect("the data is written");
    }
}
