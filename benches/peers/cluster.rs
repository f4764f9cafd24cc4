//! Three brokers of one subject: ketcd's beside an etcd, Kafka's with the controller in the first.

use std::path::Path;
use std::time::Duration;

use harness::etcd::Release;
use harness::{Broker, Etcd, Ports};

use crate::{Subject, Tls};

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
                    Broker::kafka(&data, &["--node", id, "--controller", &controller.first().to_string()])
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
}

fn start_etcd() -> Etcd {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(Etcd::start(Release::Current)).expect("etcd is installed")
}
