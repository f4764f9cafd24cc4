//! Three brokers of one subject: ketcd's beside an etcd, Kafka's with the controller in the first.

use std::path::Path;
use std::time::Duration;

use harness::etcd::Release;
use harness::{Broker, Etcd, Ports};

use crate::{Subject, Tls};

/// Kafka would otherwise remove the files of a deleted topic a minute later, during the next load.
const DELETE_AT_ONCE: &str = "log.segment.delete.delay.ms=1000";
/// The brokers count as idle if they use less CPU time than this in a second.
const IDLE_CPU_TIME_MAX: Duration = Duration::from_millis(150);
const BUSY_SECONDS_MAX: u32 = 60;

pub struct Cluster {
    brokers: Vec<Broker>,
    _etcd: Option<Etcd>,
}

impl Cluster {
    pub fn start(subject: Subject, data: &Path, tls: Option<&Tls>) -> Self {
        let controller = Ports::reserve();
        let etcd = (subject != Subject::Kafka).then(start_etcd);

        let start = |id: &str| {
            let data = data.join(id);
            std::fs::create_dir(&data).expect("a directory");
            let mut broker = match &etcd {
                Some(etcd) => {
                    let settings = [&format!("node.id={id}"), "etcd.insecure=true"];
                    let mut broker = Broker::on_etcd(&data, &etcd.endpoint(), &settings);
                    broker.set_program(subject.program());
                    broker
                }
                None => {
                    let controller = controller.first().to_string();
                    Broker::kafka(
                        &data,
                        &[
                            "--node",
                            id,
                            "--controller",
                            &controller,
                            "--set",
                            DELETE_AT_ONCE,
                            "--set",
                            "transaction.state.log.replication.factor=3",
                        ],
                    )
                }
            };
            broker.add_settings(tls.map_or(&[], |tls| &tls.settings));
            broker.started()
        };
        Self { brokers: ["1", "2", "3"].map(start).into(), _etcd: etcd }
    }

    /// The broker that clients are given.
    pub fn first(&self) -> &Broker {
        &self.brokers[0]
    }

    /// Of the brokers' processes.
    pub fn cpu_time(&self) -> Duration {
        self.brokers.iter().map(|broker| broker.cpu_time()).sum()
    }

    /// Waits until the brokers have finished their work in the background. If that takes too long, it says so
    /// and returns.
    pub fn wait_until_idle(&self) {
        for _ in 0..BUSY_SECONDS_MAX {
            let before = self.cpu_time();
            std::thread::sleep(Duration::from_secs(1));
            if self.cpu_time() - before < IDLE_CPU_TIME_MAX {
                return;
            }
        }
        eprintln!("the brokers are still busy after {BUSY_SECONDS_MAX} s, which slows the next measurement");
    }
}

pub fn start_etcd() -> Etcd {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(Etcd::start(Release::Current)).expect("etcd is installed")
}
