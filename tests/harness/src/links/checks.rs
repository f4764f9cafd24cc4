//! What must hold during a fault and after it. A check that fails is noted and the cell goes on, so that it
//! still has its figures.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::cells::Cell;
use super::clients::{Flow, Progress};
use super::health::Health;
use crate::client::{self, PartitionView};
use crate::load::history::{History, now_ms};
use crate::{TIMEOUT, pause};

/// The time between two looks. Many cells run side by side, and a look at health starts a process.
const INTERVAL: Duration = Duration::from_secs(1);
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

pub(super) struct Checks {
    pub cell: Cell,
    pub brokers: Vec<String>,
    /// The program that is asked for health. Kafka has none.
    pub program: Option<PathBuf>,
    pub history: Arc<History>,
    pub failures: Mutex<Vec<String>>,
    /// What happened when, to be read beside the logs of the brokers.
    pub events: Mutex<Vec<String>>,
}

impl Checks {
    /// Waits until the clients go on and health names the fault.
    pub async fn until_fault_is_handled(&self) {
        let since = now_ms();
        // A client may wait for a silent host several times in a row.
        let limit = if self.cell.silent_broker().is_some() { 2 * TIMEOUT } else { TIMEOUT };
        let goes_on = async || Progress::of(&self.history).goes_on_after(since);
        let is_right = async || self.health(|health| health.is_right(self.cell)).await;
        tokio::join!(
            self.until("clients go on during the fault", limit, goes_on),
            self.until("health names the fault", TIMEOUT, is_right),
        );
    }

    /// Waits until all ISRs are full, health is good, and then all clients go on.
    pub async fn until_all_is_well(&self, when: &str) {
        let is_whole = async || {
            self.full_isrs().await?;
            self.health(|health| health.problems.is_empty()).await
        };
        // The longest pause of a broker that comes and goes takes most of one `TIMEOUT`.
        self.until(&format!("the cluster is healthy {when}"), 2 * TIMEOUT, is_whole).await;

        let since = now_ms();
        let goes_on = async || Progress::of(&self.history).goes_on_after(since);
        self.until(&format!("clients go on {when}"), TIMEOUT, goes_on).await;
    }

    /// Notes the first change of a leader or an ISR, if the fault must not cause any.
    pub async fn watch_partitions(&self, before: &BTreeMap<String, PartitionView>) -> ! {
        while self.cell.is_harmless() {
            pause(INTERVAL).await;
            let now = self.partitions().await;
            if let Some((name, was)) = before.iter().find(|&(name, was)| now.get(name) != Some(was)) {
                self.fail(format!("{name} has changed from {was:?} to {:?}", now.get(name)));
                break;
            }
        }
        std::future::pending().await
    }

    /// The partitions of all topics that the clients use, by name.
    pub async fn partitions(&self) -> BTreeMap<String, PartitionView> {
        let mut partitions = BTreeMap::new();
        for topic in topics() {
            for (index, partition) in client::view(&self.brokers, topic).await.partitions {
                partitions.insert(format!("{topic}-{index}"), partition);
            }
        }
        partitions
    }

    pub fn fail(&self, failure: String) {
        self.note(&failure);
        self.failures.lock().push(failure);
    }

    pub fn note(&self, event: &str) {
        let now = humantime::format_rfc3339_millis(std::time::SystemTime::now());
        self.events.lock().push(format!("{now} {event}"));
    }

    async fn full_isrs(&self) -> Result<(), String> {
        for topic in topics() {
            for broker in &self.brokers {
                let view = client::ask(broker, topic).await.map_err(|error| format!("{broker}: {error}"))?;
                if !view.is_in_sync() {
                    return Err(format!("{topic} at {broker}: {:?}", view.partitions));
                }
            }
        }
        Ok(())
    }

    async fn health(&self, is_wanted: impl Fn(&Health) -> bool) -> Result<(), String> {
        let Some(program) = &self.program else { return Ok(()) };
        let health = Health::ask(program, &self.brokers).await?;
        self.note(&format!("{health:?}"));
        if is_wanted(&health) { Ok(()) } else { Err(format!("{:?}", health.problems)) }
    }

    async fn until(&self, what: &str, limit: Duration, look: impl AsyncFn() -> Result<(), String>) {
        let begun = Instant::now();
        while let Err(seen) = look().await {
            if begun.elapsed() > limit {
                return self.fail(format!("not within {limit:?}: {what}: {seen}"));
            }
            pause(INTERVAL.max(begun.elapsed() / 20)).await;
        }
        self.note(what);
    }
}

fn topics() -> impl Iterator<Item = &'static str> {
    Flow::PRODUCERS.map(Flow::name).into_iter().chain(INTERNAL_TOPICS)
}
