//! The health checks of the admin port, for a broker that starts or runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ketcd_base::telemetry::metrics::{ScrapeRegistration, on_scrape};
use ketcd_base::types::{BrokerId, TopicPartition};
use ketcd_broker::Broker;
use ketcd_broker::links::deposed;
use ketcd_metadata::WaitReason;
use ketcd_metadata::image::{ClusterImage, PartitionImage};
use ketcd_replication::deposed::Outdated;
use ketcd_replication::members;
use ketcd_server::Server;
use ketcd_server::http::{AdminSource, Check, Probe, VersionInfo};

use super::metrics;

/// Data threads count as stuck if they do not run a new task for this long.
const DATA_THREADS_STUCK: Duration = Duration::from_secs(4);

/// Serves the admin port from the start of the process.
pub struct Health {
    waits_for: WaitReason,
    serving: OnceLock<Serving>,
}

impl Health {
    /// Health of a starting broker; `waits_for` holds the reason while it waits for etcd.
    pub fn new(waits_for: WaitReason) -> Arc<Self> {
        Arc::new(Self { waits_for, serving: OnceLock::new() })
    }

    /// Ends the start phase: health and metrics now come from `broker` and `server`.
    pub fn serves(&self, broker: &Arc<Broker>, server: &Arc<Server>) {
        self.serving.get_or_init(|| Serving::new(broker, server));
    }

    /// A slow start passes the liveness probe: a restart would not help.
    fn start_checks(&self, probe: Probe) -> Vec<Check> {
        let state = match self.waits_for.get() {
            Some(why) => format!("waits for etcd: {why}"),
            None => "under way".to_owned(),
        };
        vec![Check::new("start", probe == Probe::Live, state)]
    }
}

/// A broker that serves requests.
struct Serving {
    broker: Arc<Broker>,
    server: Weak<Server>,
    /// All replicas of this broker have been in sync at the same time since the start.
    caught_up: AtomicBool,
    _scrape: ScrapeRegistration,
}

impl Serving {
    fn new(broker: &Arc<Broker>, server: &Arc<Server>) -> Self {
        let scraped = Arc::downgrade(broker);
        let scrape = on_scrape(move |scrape| {
            if let Some(broker) = scraped.upgrade() {
                metrics::write(scrape, &broker);
            }
        });
        Self {
            broker: Arc::clone(broker),
            server: Arc::downgrade(server),
            caught_up: AtomicBool::new(false),
            _scrape: scrape,
        }
    }

    /// Whether the process works. Independent of etcd: an etcd outage must not restart brokers.
    async fn live(&self) -> Check {
        let responds = match self.server.upgrade() {
            Some(server) => server.responds_within(DATA_THREADS_STUCK).await,
            None => true,
        };
        Check::new("data threads", responds, "run new tasks")
    }

    /// A rolling restart continues with the next broker when this one is ready. If that happened too early,
    /// partitions would have fewer replicas in sync than `min.insync.replicas`. Checked once per process: a
    /// broker that falls behind later must stay reachable.
    fn catching_up(&self) -> Option<Check> {
        if self.caught_up.load(Ordering::Relaxed) {
            return None;
        }
        let is_lost = |name: &TopicPartition| self.broker.cx.log_dirs.in_offline_dir(name).is_some();
        let behind = replicas_behind(&self.broker.image(), self.broker.id(), is_lost);
        if behind == 0 {
            self.caught_up.store(true, Ordering::Relaxed);
            return None;
        }
        Some(Check::new("replicas", false, format!("{behind} are not in sync yet since the start")))
    }

    /// New clients should not begin with a broker that the cluster has left behind. An outage of etcd for all
    /// brokers fails no probe.
    fn left_behind(&self) -> Option<Check> {
        let why = self.broker.cx.outdated().filter(|why| *why != Outdated::Behind)?;
        Some(Check::new("metadata", false, deposed::describe(why)))
    }

    /// A warning while requests wait for memory. The probe still passes: otherwise hostile clients could make
    /// a broker unready for all others.
    fn request_memory(&self) -> Option<Check> {
        let waiting = self.server.upgrade()?.waiting_for_memory() + self.broker.request_memory.waiting();
        let detail = format!("queued.max.request.bytes is used up, waiting connections: {waiting}");
        (waiting > 0).then(|| Check::warning("request memory", detail))
    }

    /// Problems are warnings, the probe passes: if brokers became unready, an outage of metadata changes
    /// would become an outage of service.
    fn problems(&self) -> Vec<Check> {
        let mut checks = Vec::new();
        let session = self.broker.cx.metadata.session();
        if session.outage.is_none() && !session.fenced {
            checks.push(Check::new("etcd", true, "reachable"));
        }
        let reports = &self.broker.reports;
        let problems = reports.problems().into_iter().chain(reports.warnings());
        checks.extend(problems.map(|problem| Check::warning(problem.kind.name(), problem.text)));
        checks
    }

    fn directories(&self) -> Vec<Check> {
        let directories = self.broker.cx.log_dirs.directories();
        let usable = directories.iter().any(|directory| directory.failed.is_none());
        let checks = directories.into_iter().map(|directory| {
            let detail = directory.failed.unwrap_or_else(|| format!("{} bytes free", directory.usable_bytes));
            Check::new(format!("log directory {}", directory.path.display()), usable, detail)
        });
        checks.collect()
    }
}

/// Replicas on `me` that are not in sync although their leader is up. Replicas without a leader are not
/// counted: otherwise brokers that start one after another would wait for each other. Nor are those for which
/// `is_lost` is true: a rolling restart must not wait for a disk.
fn replicas_behind(image: &ClusterImage, me: BrokerId, is_lost: impl Fn(&TopicPartition) -> bool) -> usize {
    let is_behind = |partition: &PartitionImage| {
        let others = partition.leader.is_some_and(|leader| leader.id != me && image.is_registered(leader));
        let mine = partition.replicas.contains(&me) && !partition.adding.contains(&me);
        others && mine && !members::in_sync(image, partition).any(|id| id == me)
    };
    let behind = image.partitions().filter(|(.., state)| is_behind(state));
    behind.filter(|(topic, index, _)| !is_lost(&TopicPartition::new(topic.name.clone(), *index))).count()
}

impl AdminSource for Health {
    fn checks(&self, probe: Probe) -> BoxFuture<'_, Vec<Check>> {
        Box::pin(async move {
            let Some(serving) = self.serving.get() else { return self.start_checks(probe) };
            let mut checks = vec![serving.live().await];
            if probe == Probe::Ready {
                checks.extend(serving.catching_up());
                checks.extend(serving.left_behind());
                checks.extend(serving.problems());
                checks.extend(serving.request_memory());
                checks.extend(serving.directories());
            }
            checks
        })
    }

    fn before_metrics(&self) -> BoxFuture<'_, ()> {
        match self.serving.get() {
            Some(serving) => Box::pin(serving.broker.coordinators.ask_for_ranges()),
            None => Box::pin(std::future::ready(())),
        }
    }

    fn has_logins(&self) -> bool {
        self.serving.get().is_none_or(|serving| serving.broker.broker_config().authenticates())
    }

    fn version(&self) -> VersionInfo {
        let broker = self.serving.get().map(|serving| &serving.broker);
        VersionInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node_id: broker.map(|broker| broker.id().get()),
            cluster_id: broker.map(|broker| broker.image().cluster_id.to_string()),
        }
    }
}
#[cfg(test)]
mod tests {
    use ketcd_base::types::{BrokerEpoch, TopicId};
    use ketcd_metadata::image::ReplicaEntry;

    use super::*;

    #[test]
    fn replica_counts_as_behind_only_while_its_leader_is_up() {
        let entry = |id, epoch| ReplicaEntry { id: BrokerId(id), epoch: BrokerEpoch(epoch) };
        let replicas = vec![BrokerId(1), BrokerId(2)];
        let in_sync = |isr: Vec<ReplicaEntry>| PartitionImage {
            replicas: replicas.clone(),
            ..PartitionImage::assigned(isr)
        };
        let added = PartitionImage { adding: vec![BrokerId(2)], ..in_sync(vec![entry(1, 10)]) };
        let partitions = vec![in_sync(vec![entry(1, 10)]), in_sync(vec![entry(1, 10), entry(2, 11)]), added];
        let mut image = ClusterImage::default();
        image.put_topic(TopicId::new(uuid::Uuid::from_u128(1)).unwrap(), 12, partitions);
        let behind = |image: &ClusterImage, id| replicas_behind(image, BrokerId(id), |_| false);
        assert_eq!(behind(&image, 2), 0, "the leader is down");
        image.put_broker(entry(1, 10));
        assert_eq!(behind(&image, 2), 1);
        assert_eq!(replicas_behind(&image, BrokerId(2), |_| true), 0, "its disk is missing");
        assert_eq!(behind(&image, 1), 0);
        image.put_broker(entry(1, 20));
        assert_eq!(behind(&image, 2), 0, "the leader has registered again");
    }
}
