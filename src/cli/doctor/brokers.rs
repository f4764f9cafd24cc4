//! The steps of `ketcd doctor` that try the address which each broker advertises.
//!
//! The metadata still lists a broker that has just died, and its address then looks like a wrong one. Only
//! time tells them apart: the cluster soon stops listing a dead broker.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ketcd_client::messages::metadata_response::MetadataResponseBroker;
use ketcd_client::requests::configs::Resource;
use ketcd_client::{BrokerConn, ClientError};
use ketcd_operations::client::{CLIENT_ID, address_of};
use tokio::time::Instant;

use super::{ADVERTISED, Report, fault};
use crate::prelude::*;

/// With their default settings, ketcd and Apache Kafka stop listing a dead broker within this time.
const DEATH_NOTICED_WITHIN: Duration = Duration::from_secs(12);
const PAUSE: Duration = Duration::from_millis(250);

/// What is at an advertised address.
enum Found {
    /// The broker that advertises it, at this address.
    Itself(String),
    /// Something else, as the end of a sentence about the broker.
    Other(String),
    /// Nothing that responds.
    Silence(ClientError),
    /// Nothing, because the broker is down.
    Offline,
}

/// Reports a step for each broker. Returns whether no step has failed.
pub(super) async fn check(
    report: &mut Report,
    cluster: &mut Cluster,
    brokers: &[MetadataResponseBroker],
    cluster_id: &str,
) -> Outcome<bool> {
    let mut found = try_all(cluster, brokers, cluster_id).await;
    if silent(&found).next().is_some() && !is_first_among_silent(cluster, &found).await {
        message!("a broker does not respond: waiting to see whether it has just gone offline");
        try_silent_again(cluster, &mut found, cluster_id).await?;
    }

    let mut all_well = true;
    for (id, found) in found {
        let step = format!("broker {id}");
        let result = match found {
            Found::Itself(address) => Ok(((), address)),
            Found::Other(what) => Err(wrong_address(what)),
            Found::Silence(error) => Err(wrong_address(format!("advertises {error}"))),
            Found::Offline => {
                report.warn(&step, "has just gone offline: see ketcd cluster health".to_owned());
                continue;
            }
        };
        all_well &= report.note(&step, result).is_some();
    }
    Ok(all_well)
}

fn wrong_address(cause: String) -> Error {
    fault(
        cause,
        ADVERTISED,
        "clients connect to this address: it must lead to this broker from where they run",
    )
}

fn silent(found: &BTreeMap<i32, Found>) -> impl Iterator<Item = i32> {
    found.iter().filter(|(_, found)| matches!(found, Found::Silence(_))).map(|(id, _)| *id)
}

/// Whether the broker that responds at the bootstrap address is silent at its advertised one, which proves
/// that the address is wrong.
async fn is_first_among_silent(cluster: &mut Cluster, found: &BTreeMap<i32, Found>) -> bool {
    for id in silent(found) {
        if describe_broker(&mut cluster.first, id).await.is_ok_and(|code| code == 0 || found.len() == 1) {
            return true;
        }
    }
    false
}

/// Tries the silent brokers until they respond, the cluster no longer lists them, or the time is over.
async fn try_silent_again(
    cluster: &mut Cluster,
    found: &mut BTreeMap<i32, Found>,
    cluster_id: &str,
) -> Outcome {
    let deadline = Instant::now() + DEATH_NOTICED_WITHIN;
    loop {
        let listed = cluster.refresh(Some(&[]), false).await?.brokers.clone();
        let mut again = Vec::new();
        for id in silent(found).collect::<Vec<_>>() {
            match listed.iter().find(|broker| broker.node_id.0 == id) {
                Some(broker) => again.push(broker.clone()),
                None => drop(found.insert(id, Found::Offline)),
            }
        }
        if again.is_empty() || Instant::now() >= deadline {
            return Ok(());
        }

        tokio::time::sleep(PAUSE).await;
        if let Ok(tried) = tokio::time::timeout_at(deadline, try_all(cluster, &again, cluster_id)).await {
            found.extend(tried);
        }
    }
}

async fn try_all(
    cluster: &Cluster,
    brokers: &[MetadataResponseBroker],
    cluster_id: &str,
) -> BTreeMap<i32, Found> {
    let tries = brokers.iter().map(|broker| async move {
        let found = match try_one(cluster, broker, cluster_id).await {
            Ok(found) => found,
            Err(error) if error.is_unreachable() => Found::Silence(error),
            Err(error) => Found::Other(format!("advertises {error}")),
        };
        (broker.node_id.0, found)
    });
    join_all(tries).await.into_iter().collect()
}

async fn try_one(
    cluster: &Cluster,
    broker: &MetadataResponseBroker,
    cluster_id: &str,
) -> Result<Found, ClientError> {
    let address = address_of(broker);
    let mut peer = BrokerConn::connect_as(&cluster.security, &address, CLIENT_ID, cluster.timeout).await?;
    let response = peer.call(&MetadataRequest::default().with_topics(Some(Vec::new()))).await?;
    let there = response.cluster_id.map(|id| id.to_string()).unwrap_or_default();

    Ok(if there != cluster_id {
        Found::Other(format!("advertises {address}, which is a broker of another cluster ({there})"))
    } else if describe_broker(&mut peer, broker.node_id.0).await? == ErrorCode::InvalidRequest.code() {
        Found::Other(format!("advertises {address}, which leads to another broker"))
    } else {
        Found::Itself(address)
    })
}

/// The error code of a request for the settings of broker `id`. A broker describes only itself.
async fn describe_broker(peer: &mut BrokerConn, id: i32) -> Result<i16, ClientError> {
    let request =
        DescribeConfigsRequest::default().with_resources(vec![Resource::Broker(id).query(Some(&[]))]);
    Ok(peer.call(&request).await?.results.first().map_or(0, |result| result.error_code))
}
