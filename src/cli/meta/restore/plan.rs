//! What `ketcd meta restore` does. It is decided from one read of etcd, so that --yes confirms just what is
//! printed (rule E16).

use ketcd_metadata::MetadataError;
use ketcd_metadata::backup::Backup;
use ketcd_metadata::backup::difference::{self, TopicDefaults};
use ketcd_metadata::copy::{self, Purpose, TargetState};
use ketcd_metadata::image::ClusterImage;
use ketcd_metadata::inspect::StoredCluster;
use ketcd_metadata::keys::{ConfigEntity, Key};
use ketcd_metadata::restore::held;
use ketcd_tier::Marker;

use super::{RestoreArgs, Source, bucket};
use crate::prelude::*;

/// What the brokers do about changes that only they have seen.
const BROKERS_COMPARE: &str = "If a broker has seen a longer retention or fewer permissions, those stay in \
    force, and ketcd cluster health says so.";

const BUCKET_NOT_COMPARED: &str = "If the brokers' disks went back too, an older retention can delete \
    records in the bucket: run ketcd meta restore URL --replace --take-over instead.";

pub(super) struct RestorePlan {
    present: TargetState,
    action: Action,
}

enum Action {
    WriteBackup(Box<Source>),
    /// Applies the restored values that brokers hold back, each of which has one of these harms.
    ConfirmHeldValues(Vec<String>),
    /// Goes on with an etcd that is older than what brokers have seen.
    AcceptEtcd,
}

impl RestorePlan {
    /// Without a `source`, it is the plan of --accept.
    pub fn new(source: Option<Source>, present: TargetState) -> Result<Self, MetadataError> {
        if let Some(source) = source {
            return Ok(Self { present, action: Action::WriteBackup(Box::new(source)) });
        }

        present.check_whole()?;
        let held: Vec<String> =
            held::in_force(&present.image).flat_map(|(_, value)| value.what.clone()).collect();
        let action = if held.is_empty() || present.was_restored() {
            Action::AcceptEtcd
        } else {
            Action::ConfirmHeldValues(held)
        };
        Ok(Self { present, action })
    }

    pub fn print(&self, args: &RestoreArgs) {
        match &self.action {
            Action::WriteBackup(source) => {
                print_changes(&self.present, &source.backup, args);
                let restored = source.backup.image();
                print_mirrors(&restored);
                print_waits(&restored);
            }
            Action::ConfirmHeldValues(held) => {
                print_list("These restored values can delete records or grant access:", held.iter())
            }
            Action::AcceptEtcd => {
                message!(
                    "This accepts the metadata that the etcd has. If that metadata lacks a topic, the \
                     brokers keep its logs as strays. {BROKERS_COMPARE}"
                );
                if self.present.image.store_id().is_some() {
                    message!("{BUCKET_NOT_COMPARED}");
                }
                print_mirrors(&self.present.image);
                print_waits(&self.present.image);
            }
        }
    }

    pub fn print_next_step(&self, args: &RestoreArgs) {
        match &self.action {
            Action::WriteBackup(source) => source.print_next_step(&self.present.image, args),
            _ => {
                message!("Nothing was written. To go on with the metadata under {}, add --yes.", args.place())
            }
        }
    }

    pub async fn apply(self, stored: &StoredCluster, args: &RestoreArgs) -> Outcome {
        let failed = |error| args.etcd.error(&error);
        match self.action {
            Action::WriteBackup(source) => write(*source, stored, &self.present, args).await?,
            Action::ConfirmHeldValues(held) => {
                copy::confirm(stored, &self.present).await.map_err(failed)?;
                message!("{} confirmed.", count(held.len(), "restored value"));
            }
            Action::AcceptEtcd => {
                copy::accept(stored, &self.present).await.map_err(failed)?;
                let cluster_id = &self.present.image.cluster_id;
                message!(
                    "cluster {cluster_id} goes on with the metadata under {}. Start the brokers that are not \
                     running.",
                    args.place()
                );
            }
        }
        Ok(())
    }
}

async fn write(source: Source, stored: &StoredCluster, present: &TargetState, args: &RestoreArgs) -> Outcome {
    let Source { mut backup, place, store, incomplete } = source;
    let failed = |error| args.etcd.error(&error);
    let purpose = if args.replace { Purpose::Replace } else { Purpose::Restore };
    if !copy::admits(stored, present, &backup, purpose).await.map_err(failed)? {
        return Err(Error::failure("this etcd has the cluster already: nothing was changed")
            .help("to replace its metadata by that of the backup, add --replace"));
    }

    args.ownership.check(&present.image, &backup.image(), store.is_some())?;
    // Brokers that have kept their disks may upload the missing remote segments again.
    if !incomplete.is_empty() && !args.bucket.give_up_missing && !args.replace {
        return Err(Error::failure(format!(
            "objects of {} are missing: nothing was written",
            count(incomplete.len(), "partition")
        ))
        .help("bring them back, or let the copy of the bucket finish, and repeat the command")
        .help("to go on without their records, add --give-up-missing"));
    }

    let store_id = match &store {
        Some(store) if args.ownership.take_over => {
            copy::check_writable(stored).await.map_err(failed)?;
            // ORDER: the earlier cluster is fenced before this one exists.
            let marker = Marker::new(&backup.cluster_id);
            bucket::take_over(store, &marker).await?;
            message!("The bucket is taken over: brokers with the earlier metadata no longer change it.");
            if args.bucket.give_up_missing {
                bucket::give_up_missing(store, &marker, &incomplete).await?;
            }
            Some(marker.store_id)
        }
        Some(store) => Some(bucket::store_id(store, &backup.cluster_id).await?),
        None => None,
    };

    args.ownership.apply(&present.image, &mut backup, store_id.as_deref());
    let keys = copy::write_over(stored, present, &backup, purpose).await.map_err(failed)?.keys;
    message!(
        "{} written from {place}. Start the brokers that are not running.",
        count(keys.unwrap_or(0), "key")
    );
    Ok(())
}

/// Prints how the backup differs from the metadata in etcd.
fn print_changes(present: &TargetState, backup: &Backup, args: &RestoreArgs) {
    if present.image.cluster_id.is_empty() {
        message!(
            "This etcd does not have the cluster, so there is nothing to compare the backup with. If the \
             backup lacks a topic, the brokers keep its logs as strays. {BROKERS_COMPARE}"
        );
        message!(
            "The metadata goes under {}. --cluster must be the cluster.name of the brokers.",
            args.etcd.keys().prefix()
        );
        return;
    }
    if *present.image.cluster_id != backup.cluster_id {
        message!("This etcd has another cluster ({}), which no restore replaces.", present.image.cluster_id);
        return;
    }

    let mut differences = difference::between(&present.image, &backup.image(), &TopicDefaults::new());
    differences.retain(|one| is_restored_as_it_is(&one.key));

    let (harmful, others): (Vec<_>, Vec<_>) = differences.iter().partition(|one| one.harm.is_some());
    print_list("These changes can delete records or grant access:", harmful.iter().map(|one| &one.what));
    print_list("Other changes:", others.iter().map(|one| &one.what));
    if differences.is_empty() {
        message!("The backup has the same topics, settings and ACLs as this etcd.");
    }
    if present.was_restored() {
        message!("This etcd was itself restored, so the backup may lack more. {BROKERS_COMPARE}");
    }
}

/// An etcd that has lost its data cannot tell which mirrors were promoted after the backup, so all mirrors
/// are named.
fn print_mirrors(restored: &ClusterImage) {
    let mirrors = restored.mirrors().filter(|(topic, _)| !topic.deleting);
    let mut names: Vec<&str> = mirrors.map(|(topic, _)| topic.name.as_str()).collect();
    if names.is_empty() {
        return;
    }

    names.sort_unstable();
    message!("These topics are mirrors in the restored metadata: {}", names.join(", "));
    message!(
        "They are paused afterwards, because one of them may have been promoted since. Run ketcd mirror \
         promote TOPIC --force for each that was, and ketcd mirror resume for the others."
    );
}

/// Even a restore that changes no setting can stop partitions that are served now.
fn print_waits(restored: &ClusterImage) {
    message!(
        "After a restore, all leaders are elected again. While a broker is offline, some partitions wait \
         for it."
    );
    if restored.store_id().is_some() {
        message!("Tiered partitions serve no client until the object store responds.");
    }
}

fn is_restored_as_it_is(key: &Key) -> bool {
    match key {
        // A restore keeps the brokers that etcd knows, and the newer owners of the objects that `ketcd apply`
        // manages.
        Key::BrokerMeta(_) | Key::Config(ConfigEntity::Applied(_)) => false,
        // The flags decide about the store, and restored offsets apply only where their log is lost.
        Key::Config(entity) => {
            !matches!(entity, ConfigEntity::RemoteStore | ConfigEntity::RestoredOffsets(_))
        }
        _ => true,
    }
}

pub(super) fn print_list<'l>(heading: &str, lines: impl Iterator<Item = &'l String>) {
    for (number, line) in lines.enumerate() {
        if number == 0 {
            message!("{heading}");
        }
        // Names of users and resources may contain anything.
        message!("  {line}");
    }
}
