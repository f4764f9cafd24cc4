//! The steps that try the store of tiered storage, with the kinds of calls that a broker makes.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ketcd_base::types::ids::encode_uuid;
use ketcd_base::types::random;
use ketcd_client::requests::configs::{Resource, describe_one};
use ketcd_config::problem::Severity;
use ketcd_config::{self as config, ConfigErrors, Mode, StoreConfig};
use ketcd_operations::topic::deleted;
use ketcd_tier::connect::lifecycle::Lifecycle;
use ketcd_tier::connect::{Checksums, connect};
use ketcd_tier::{Bucket as _, Marker, PART_BYTES, Store, TierError};

use super::{Report, fault};
use crate::config::{load_options, refuse};
use crate::prelude::*;

const URL: &str = "remote.storage.url";
const FOLDER: &str = "doctor";
const CONTENT: &[u8] = b"written by ketcd doctor";

#[derive(Debug, clap::Args)]
pub struct StoreArgs {
    /// A broker's configuration file, for the settings of its object store
    #[arg(short = 'c', long, value_name = "FILE", env = "KETCD_CONFIG")]
    config: Option<PathBuf>,
    /// A setting of the object store, such as remote.storage.url=s3://BUCKET (repeatable; overrides file and
    /// environment)
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
    /// Try only the object store, and connect to no broker
    #[arg(long, conflicts_with = "topic")]
    pub store_only: bool,
}

impl StoreArgs {
    /// The environment of a client may have variables that no broker would accept. They matter only if they
    /// are about the store.
    pub fn load(&self) -> Outcome<StoreConfig> {
        let (settings, mut problems) =
            config::inspect(&load_options(Mode::Broker, self.config.clone(), self.set.clone()));
        let is_given = self.config.is_some() || !self.set.is_empty();
        problems.retain(|it| it.severity == Severity::Error && (is_given || it.concerns_store()));
        if problems.is_empty() { Ok(settings.store()) } else { Err(refuse(&ConfigErrors { problems })) }
    }
}

/// The URL of the brokers' store, if it is a folder of a broker on this machine. A broker does not choose
/// where this machine's credentials are sent, so any other store is only mentioned.
pub async fn folder_of(cluster: &mut Cluster) -> Option<String> {
    let id = cluster.metadata.brokers.first()?.node_id.0;
    let peer = cluster.broker(id).await.ok()?;
    let values = describe_one(peer, &Resource::Broker(id), Some(&[URL])).await.ok()?;
    let url = values.into_iter().find_map(|entry| entry.value).filter(|url| !url.is_empty())?;
    let is_near =
        url.starts_with("file://") && peer.remote().is_some_and(|address| address.ip().is_loopback());
    if is_near
        && connect(&StoreConfig { url: Some(url.clone()), ..StoreConfig::default() }, &Checksums::Sent)
            .is_ok()
    {
        return Some(url);
    }
    message!("the object store {url} was not tried: run this in a broker's pod, or with its --config");
    None
}

pub async fn check(report: &mut Report, config: StoreConfig, cluster: Option<&mut Cluster>) -> Option<()> {
    let url = config.url.clone().unwrap_or_default();
    let connected = connect(&config, &Checksums::Sent).map(|_| (Probe(Store::new(config)), url));
    let probe = report.note("store", connected.map_err(|error| Error::failure(error.to_string())))?;
    let outcome = try_calls(report, &probe, cluster).await;

    // They may explain a failure.
    for warning in probe.0.warnings() {
        report.warn("store settings", warning.to_string());
    }
    outcome
}

async fn try_calls(report: &mut Report, probe: &Probe, cluster: Option<&mut Cluster>) -> Option<()> {
    let markers = probe.0.markers().await.map_err(|error| probe.fault(&error));
    let markers = markers.map(|markers| (markers, "the bucket can be listed".to_owned()));
    let markers = report.note("store access", markers)?;
    if let Some(cluster) = cluster {
        // A store that refuses writes has no marker either, and the later steps say why.
        report.note("store marker", own_marker(cluster, &markers).map(|detail| ((), detail)));
        // A user who may not list the deleted topics can still try the store.
        let strays = probe.strays(cluster).await.unwrap_or_else(|error| format!("unknown: {}", error.cause));
        report.note("store strays", Ok(((), strays)));
    }
    let small = format!("{FOLDER}/{}", random::uuid().simple());
    let large = format!("{small}.parts");
    let mut note = |step: &str, result: Outcome, detail: &str| {
        report.note(step, result.map(|()| ((), detail.to_owned())))
    };
    let written = probe.0.put(&small, CONTENT.into()).await;
    note("store write", written.map_err(|error| probe.fault(&error)), &small)?;
    note("store list", probe.expect_listed(&small, true).await, "shows the new object at once");
    note("store read", probe.read_range(&small, 0).await, "a range of bytes");
    note("store multipart", probe.put_parts(&large).await, "2 parts");
    let lifecycle = probe.0.lifecycle(&small).await;
    note("store delete", probe.delete(&large).await.and(probe.delete(&small).await), "nothing is left");

    match lifecycle {
        Ok(Some(lifecycle)) => check_lifecycle(report, &lifecycle),
        Ok(None) => {}
        Err(error) => report.warn("store rules", format!("unknown: {error}")),
    }
    Some(())
}

fn check_lifecycle(report: &mut Report, lifecycle: &Lifecycle) {
    if lifecycle.is_versioned && !lifecycle.expires_old_versions {
        let detail = "the bucket has versioning, so deleted records are kept and paid for, unless a \
            lifecycle rule expires noncurrent versions, all of them";
        report.warn("store versioning", detail.to_owned());
    }

    let rules = if !lifecycle.harmful_rules.is_empty() {
        let cause = format!(
            "lifecycle rules expire or archive objects of the cluster: {}",
            lifecycle.harmful_rules.join(", ")
        );
        Err(fault(
            cause,
            None,
            "remove these rules: brokers delete by retention.ms, and stop tiering when their object in \
             store/ is gone",
        ))
    } else if lifecycle.are_rules_known {
        Ok("none removes objects of the cluster")
    } else {
        Ok("none removes all objects; to see those for single folders, allow s3:GetLifecycleConfiguration")
    };
    report.note("store rules", rules.map(|detail| ((), detail.to_owned())));
}

fn own_marker(cluster: &Cluster, markers: &[Marker]) -> Outcome<String> {
    let id = cluster.metadata.cluster_id.as_deref().unwrap_or_default();
    if let Some(other) = markers.iter().find(|marker| marker.cluster_id != id) {
        let cause = format!("the bucket belongs to cluster {}, and this is {id}", other.cluster_id);
        return Err(fault(cause, URL, "give each cluster a bucket or a prefix of its own"));
    } else if markers.is_empty() {
        let help = "see ketcd cluster health; --store-only tries a bucket that the brokers do not use yet";
        return Err(fault("the bucket has no marker below store/", URL, help));
    }
    Ok("the bucket belongs to this cluster".to_owned())
}

struct Probe(Store);

impl Probe {
    fn fault(&self, error: &TierError) -> Error {
        let cause = match error {
            TierError::NotDeleted(cause) => cause.clone(),
            error => error.to_string(),
        };
        let is_folder = self.0.config().url.as_ref().is_some_and(|url| url.starts_with("file:"));
        let (key, help) = match cause.split(' ').next() {
            _ if cause.contains("region") || cause.contains("AuthorizationHeaderMalformed") => {
                ("remote.storage.region", "name the region of the bucket")
            }
            Some("401" | "403") => (
                "remote.storage.credentials.file",
                "the credentials must be valid, and allow to list, read, write and delete",
            ),
            Some("404") => (URL, "create the bucket first"),
            _ if is_folder => (URL, "the folder must be writable"),
            _ if cause.contains("certificate") => {
                ("remote.storage.endpoint", "the variable SSL_CERT_FILE names a file with your own CAs")
            }
            _ => (
                "remote.storage.endpoint",
                "check the address, http or https, and that this machine may connect to it",
            ),
        };
        fault(cause, key, help)
    }

    /// The bucket is listed first, so that a topic that is created meanwhile is not taken for a stray.
    async fn strays(&self, cluster: &mut Cluster) -> Outcome<String> {
        let mut strays = self.0.folders("topics").await.map_err(|error| self.fault(&error))?;
        let mut known: BTreeSet<String> =
            cluster.all_topics().await?.topics.iter().map(|topic| encode_uuid(topic.topic_id)).collect();
        known.extend(deleted::deleted(cluster).await?.iter().map(|topic| topic.id.to_string()));
        strays.retain(|name| !known.contains(name.trim_start_matches("topics/")));
        let heading = if strays.is_empty() { "none" } else { "of no topic that this user sees: " };
        Ok(heading.to_owned() + &strays.join(", "))
    }

    async fn expect_listed(&self, path: &str, is_there: bool) -> Outcome {
        let names = self.0.list(FOLDER).await.map_err(|error| self.fault(&error))?;
        let is_listed = names.contains_key(path);
        let help =
            "tiered storage needs listings that are current: use another store, or no cache in front of it";
        if is_listed != is_there {
            return Err(fault(format!("a listing does not show the change of {path}"), URL, help));
        }
        Ok(())
    }

    /// Reads a part of the [`CONTENT`] that begins at `position`.
    async fn read_range(&self, path: &str, position: u64) -> Outcome {
        let read =
            self.0.get_range(path, position + 3..position + 9).await.map_err(|error| self.fault(&error))?;
        if CONTENT.get(3..9) != Some(&*read) {
            return Err(fault(
                "the object store returns other bytes than were written",
                URL,
                "use another object store",
            ));
        }
        Ok(())
    }

    async fn put_parts(&self, path: &str) -> Outcome {
        let parts = [&vec![0; PART_BYTES], CONTENT].concat();
        self.0.put(path, parts.into()).await.map_err(|error| self.fault(&error))?;
        self.read_range(path, PART_BYTES as u64).await
    }

    async fn delete(&self, path: &str) -> Outcome {
        self.0.delete(&mut vec![path.to_owned()]).await.map_err(|error| self.fault(&error))?;
        self.expect_listed(path, false).await
    }
}
