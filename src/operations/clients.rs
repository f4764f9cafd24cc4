//! The clients of a cluster: adds up what its brokers report.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ketcd_client::reports::{CLIENTS, ClientFilter, ClientIdentity, ClientReport};
use ketcd_security::authorizer::ResourceType;

use super::cluster::snapshot::fenced;
use super::prelude::*;

/// One client on all brokers, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub struct Client {
    #[serde(flatten)]
    pub report: ClientReport,
    /// The brokers that it is connected to, or has just left.
    pub brokers: Vec<i32>,
}

/// The clients that a filter selects.
#[derive(Debug, Serialize)]
pub struct Clients {
    pub clients: Vec<Client>,
    /// The user has no rights on the cluster, and gets only its own clients.
    pub has_only_own: bool,
    /// The brokers that are not registered. Their clients are missing, if they still have any.
    pub offline_brokers: Vec<i32>,
}

/// Lists the clients of one `broker`, or of all. A broker that does not report them is a gap of `cluster`.
pub async fn list(cluster: &mut Cluster, filter: &ClientFilter, broker: Option<i32>) -> Outcome<Clients> {
    let running = cluster.brokers().await?;
    if let Some(id) = broker.filter(|id| !running.contains(id)) {
        return Err(
            Error::failure(format!("broker {id} is not running")).help("list the brokers: ketcd cluster")
        );
    }
    cluster.find_unreachable().await;

    let mut clients: BTreeMap<ClientIdentity, Client> = BTreeMap::new();
    let mut has_only_own = false;
    for id in running.into_iter().filter(|id| broker.is_none_or(|broker| broker == *id)) {
        let list = cluster.report_of(id, &CLIENTS, filter).await;
        let Ok(list) = cluster.gaps.note(list.map_err(|error| of_broker(id, error))) else {
            cluster.disconnect(id);
            continue;
        };
        has_only_own |= list.has_only_own;
        for mut report in list.clients {
            for topics in [&mut report.writes, &mut report.reads] {
                topics.retain(|topic| cluster.may_describe(ResourceType::Topic, topic));
            }
            add(&mut clients, id, report);
        }
    }
    let offline_brokers =
        if broker.is_none() { fenced(cluster).await?.into_keys().collect() } else { Vec::new() };
    Ok(Clients { clients: clients.into_values().collect(), has_only_own, offline_brokers })
}

/// Names the broker in the cause of `error`, because a gap shows only that cause.
pub fn of_broker(id: i32, error: Error) -> Error {
    let name = format!("broker {id}: ");
    if error.cause.starts_with(&name) { error } else { Error { cause: name + &error.cause, ..error } }
}

fn add(clients: &mut BTreeMap<ClientIdentity, Client>, broker: i32, report: ClientReport) {
    match clients.entry(report.identity.clone()) {
        Entry::Vacant(place) => drop(place.insert(Client { report, brokers: vec![broker] })),
        Entry::Occupied(mut known) => {
            known.get_mut().report.add(report);
            known.get_mut().brokers.push(broker);
        }
    }
}
