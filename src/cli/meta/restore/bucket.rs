//! Reaches a bucket, and takes it over.

use bytes::Bytes;
use ketcd_base::types::Clock;
use ketcd_config::Entry;
use ketcd_tier::backup::Version;
use ketcd_tier::{Bucket as _, Marker, Owner, Store, TierError, salvage};

use crate::config::SourceArgs;
use crate::prelude::*;

/// How to reach a bucket. The flags override the configuration of a broker.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "With a URL")]
pub struct BucketArgs {
    /// Address of the object store, as remote.storage.endpoint
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Region of the bucket, as remote.storage.region
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// File with the credentials, as remote.storage.credentials.file
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<String>,
    /// Use this backup of the metadata instead of the newest one
    #[arg(long, value_name = "OBJECT")]
    pub backup: Option<String>,
    /// Give up the records that the command lists as missing in the bucket, and restore the rest
    #[arg(long, conflicts_with = "replace")]
    pub give_up_missing: bool,
    #[command(flatten)]
    source: SourceArgs,
}

impl BucketArgs {
    pub fn store(&self, url: &str) -> Outcome<Store> {
        let flags = [
            ("URL", "remote.storage.url", Some(url)),
            ("--endpoint", "remote.storage.endpoint", self.endpoint.as_deref()),
            ("--region", "remote.storage.region", self.region.as_deref()),
            ("--credentials-file", "remote.storage.credentials.file", self.credentials_file.as_deref()),
        ];
        let given = flags
            .into_iter()
            .filter_map(|(flag, key, value)| Some(Entry::of_flag(flag, key, value?.to_owned())));
        Ok(Store::new(self.source.store_with(given.collect())?))
    }
}

/// The store id that the bucket has now. The backup has an earlier one if the brokers of a take-over have not
/// run yet.
pub async fn store_id(store: &Store, cluster_id: &str) -> Outcome<String> {
    let own =
        store.markers().await.map_err(failed)?.into_iter().find(|marker| marker.cluster_id == cluster_id);
    let missing = || Error::failure("the bucket lacks the cluster's object in store/: copy that too");
    Ok(own.ok_or_else(missing)?.store_id)
}

/// Makes `marker` the cluster's only one. Brokers with another store id then stop changing the bucket
/// (rule R7).
pub async fn take_over(store: &Store, marker: &Marker) -> Outcome {
    let mut earlier = store.markers().await.map_err(failed)?;
    earlier.retain(|other| other.cluster_id == marker.cluster_id);
    // ORDER: any new cluster would take a bucket without a marker for its own.
    store.put(&marker.name(), Bytes::new()).await.map_err(failed)?;
    store.delete(&mut earlier.iter().map(Marker::name).collect()).await.map_err(failed)
}

/// Makes consumers skip the missing records of the partitions in these `folders`, after the take-over with
/// `marker`.
pub async fn give_up_missing(store: &Store, marker: &Marker, folders: &[String]) -> Outcome {
    // The operator has chosen among all backups.
    let last_backup = Version { restore_generation: u32::MAX, ..Version::default() };
    store.set_owner(Owner { marker: Some(marker.clone()), is_read_only: false, last_backup });

    for folder in folders {
        salvage::give_up_missing(store, folder, "ketcd meta restore", Clock::system().now_ms())
            .await
            .map_err(failed)?;
    }
    Ok(())
}

pub fn failed(error: TierError) -> Error {
    Error::failure(error.to_string())
        .help("check the URL, --endpoint, --region and --credentials-file, and repeat the command")
}
