//! Who uses this broker, and how much: the figures of `ketcd clients`, and the metrics of users.
//!
//! All connections with the same [`ClientIdentity`] count as one client. Each connection finds its client in
//! the table once ([`ConnectionClient`]), and then counts its requests without the table's lock. The table
//! has one row for each client that is connected, so the limit of connections bounds those rows. It also
//! keeps a bounded number of clients that have left.

mod connection;
mod table;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ketcd_base::types::{Clock, TopicId};
use ketcd_client::reports::{ClientFilter, ClientIdentity, ClientReport};
use ketcd_metadata::image::ClusterImage;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

pub use self::connection::ConnectionClient;
use self::table::Table;
use self::usage::{TopicRoom, Usage};
pub use self::usage::{TopicUse, Totals};
use super::context::BrokerContext;

/// The time between two samples. A rate covers the time since the sample before the last.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(30);

/// The clients of this broker. Other brokers are not among them.
pub struct Clients {
    clock: Clock,
    table: Mutex<Table>,
    topic_room: Arc<TopicRoom>,
}

impl Clients {
    pub fn new(clock: Clock) -> Arc<Self> {
        Arc::new(Self { clock, table: Mutex::default(), topic_room: Arc::default() })
    }

    /// Adds a connection to its client, and returns the counters of that client.
    fn connect(&self, identity: &ClientIdentity) -> Arc<Usage> {
        let now = self.clock.moment();
        self.table
            .lock()
            .connect(identity, now, || Usage::new(identity.clone(), Arc::clone(&self.topic_room)))
    }

    fn disconnect(&self, identity: &ClientIdentity) {
        let now = self.clock.moment();
        self.table.lock().disconnect(identity, now);
    }

    /// Lists the clients that `filter` selects, with those of their topics that the asker `sees`. This takes
    /// too long for a thread that serves requests.
    pub fn list(
        &self,
        filter: &ClientFilter,
        image: &ClusterImage,
        sees: impl Fn(&str) -> bool,
    ) -> Vec<ClientReport> {
        let mut names: BTreeMap<TopicId, Option<&str>> = BTreeMap::new();
        let mut name_of = |id| {
            let visible = || image.topic_by_id(id).map(|topic| topic.name.as_str()).filter(|name| sees(name));
            names.entry(id).or_insert_with(visible).map(str::to_owned)
        };

        let mut rows = self.table.lock().figures(self.clock.moment());
        rows.retain(|(usage, _)| filter.user.is_none() || usage.identity.user == filter.user);
        let reports = rows.into_iter().map(|(usage, figures)| {
            let [writes, reads] = [TopicUse::Writes, TopicUse::Reads]
                .map(|how| usage.topics(how).into_iter().filter_map(&mut name_of).collect());
            let identity = usage.identity.clone();
            ClientReport { identity, figures, writes, reads, has_more_topics: usage.has_more_topics() }
        });

        // A client whose topics are not all known may use the topic too.
        let uses = |client: &ClientReport, topic: &String| {
            client.writes.contains(topic) || client.reads.contains(topic) || client.has_more_topics
        };
        reports.filter(|client| filter.topic.as_ref().is_none_or(|topic| uses(client, topic))).collect()
    }

    /// Returns what the clients of each user have done. A user's totals only rise, until it has no client in
    /// the table any more.
    pub fn totals_of_users(&self) -> BTreeMap<String, Totals> {
        self.table.lock().totals_of_users()
    }

    /// Samples the counters for the rates, and forgets what is outdated.
    fn sample(&self, image: &ClusterImage) {
        let now = self.clock.moment();
        self.table.lock().sample(now);
        if self.topic_room.is_used_up() {
            let rows = self.table.lock().figures(now);
            rows.iter().for_each(|(usage, _)| usage.retain_topics(|id| image.topic_by_id(id).is_some()));
        }
    }
}

/// Samples the clients' counters until `stop`.
pub async fn run(clients: Arc<Clients>, cx: Arc<BrokerContext>, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(SAMPLE_INTERVAL)).await.is_some() {
        clients.sample(&cx.image());
    }
}
