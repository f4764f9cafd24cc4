//! Errors of metadata operations. Their texts state what the operator can do.

use std::path::PathBuf;
use std::time::Duration;

use ketcd_base::types::BrokerId;

use super::keys::{Levels, ValueError};
use crate::session::old_brokers::PREVIOUS_RELEASE;

/// What an operator can do if etcd has older metadata than a broker.
pub const RESTORE_HINT: &str = "`ketcd meta restore DIR --replace` brings the newer metadata back from the \
    first log directories of the brokers. `ketcd meta restore --accept` goes on with the older, as \
    etcd.accept.rollback=true does";

/// Why a metadata operation failed. Retriable ones: see [`MetadataError::retriable`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MetadataError {
    /// etcd does not respond. Nothing was changed.
    #[error("etcd is unreachable{} ({why}); nothing was changed, retry when it is back", since_text(*since))]
    Unreachable {
        /// The error of the last attempt.
        why: String,
        /// For how long; 0 after a single attempt.
        since: Duration,
    },
    /// The write was sent but its response was lost: it may have taken effect, or may still do so.
    #[error(
        "{what}: etcd did not respond in time ({why}); the change may or may not take effect, check before \
         retrying"
    )]
    UnknownOutcome {
        /// The operation.
        what: String,
        /// The error of the attempt.
        why: String,
    },
    /// The thing to create already exists.
    #[error("{what} already exists")]
    AlreadyExists {
        /// The thing.
        what: String,
    },
    /// The thing to change does not exist.
    #[error("{what} does not exist")]
    NotFound {
        /// The thing.
        what: String,
    },
    /// Concurrent changes of the same thing made all attempts fail.
    #[error("{what} was changed by others at the same time ({attempts} attempts); retry")]
    Conflict {
        /// The thing.
        what: String,
        attempts: u32,
    },
    /// The state of the thing forbids the operation.
    #[error("{what}: {why}")]
    Invalid {
        /// The operation.
        what: String,
        /// Why not.
        why: String,
    },
    /// The topics of a prefix would have more partitions than its limit allows.
    #[error(
        "the topics of prefix {prefix} have {present} partitions, and {added} more would break their limit \
         partitions={most}: {}delete topics, or ask for a higher limit",
        if present < most { format!("add at most {}, ", most - present) } else { String::new() }
    )]
    OverLimit { prefix: ketcd_base::types::TopicName, most: usize, present: usize, added: usize },
    /// A broker named in an assignment is not registered.
    #[error("broker {id} has no live registration; choose live brokers")]
    BrokerNotLive { id: BrokerId },
    /// More than one etcd transaction can hold.
    #[error(
        "{what} needs {size} {unit} in one etcd transaction, more than {limit}; split it into smaller changes"
    )]
    TooLarge {
        /// The operation.
        what: String,
        /// The needed amount.
        size: usize,
        /// The bound.
        limit: usize,
        /// Unit of `size` and `limit`.
        unit: &'static str,
    },
    /// etcd's NOSPACE alarm: it accepts neither puts nor leases.
    #[error(
        "etcd is out of space and refuses writes; run `etcdctl compact $(etcdctl endpoint status -w json | \
         grep -o '\"revision\":[0-9]*' | grep -o '[0-9]*')`, `etcdctl defrag` for each member (the leader \
         last, after `etcdctl move-leader`), `etcdctl alarm disarm`, or raise --quota-backend-bytes"
    )]
    NoSpace,
    /// etcd refused the credentials, or the user lacks the permission.
    #[error("etcd refused {what}: {why}")]
    Refused {
        /// The operation.
        what: String,
        /// The error message of etcd.
        why: String,
    },
    /// The write succeeded, but this broker's image does not contain it yet.
    #[error(
        "the change is made (revision {revision}), but this broker has not seen it within {:.1} s; check \
         before retrying",
        waited.as_secs_f64()
    )]
    NotYetVisible {
        /// The write's revision.
        revision: i64,
        /// Time waited.
        waited: Duration,
    },
    /// A stored value cannot be read.
    #[error("key {key}: {why}")]
    Unreadable {
        key: String,
        /// What is wrong with its value.
        why: ValueError,
    },
    /// This process is no longer the controller, or no longer registered.
    #[error("this broker is not the controller (any more)")]
    NotController,
    /// Another process is registered under this node id.
    #[error(
        "node.id {id} is in use by {host}. Give the newer of the two brokers another node.id and new log \
         directories. Keep its present ones: if it has served clients, they have records that no other \
         broker has"
    )]
    DuplicateNodeId {
        id: BrokerId,
        /// Host of the process that uses the id.
        host: String,
    },
    /// The cluster id in etcd differs from the one on this node's disks.
    #[error(
        "etcd {}, but this broker belongs to cluster {expected}. Check etcd.endpoints and cluster.name. If \
         etcd has lost its data, leave running brokers running, and restore it with `ketcd meta restore \
         DIR`: see docs/disaster-recovery.md#etcd-is-lost. If you have just run `ketcd adopt`, run `ketcd \
         meta copy`. A new cluster needs other log directories",
        if found == "none" {
            "has no cluster of this name".to_owned()
        } else {
            format!("holds cluster {found}")
        }
    )]
    ClusterIdMismatch {
        /// The id on this node's disks.
        expected: String,
        /// The id in etcd, or `none`.
        found: String,
    },
    /// etcd has this broker's cluster, but not from the adoption that has written its log directories.
    #[error(
        "the cluster under {prefix} in etcd was not made from these log directories of broker {id}: it comes \
         from another run of `ketcd adopt`, or that broker has run on other directories since. Nothing was \
         changed"
    )]
    OtherAdoption { prefix: String, id: BrokerId },
    /// etcd's revision is lower than one that this node has seen.
    #[error(
        "etcd is at revision {now}, this node has seen {seen}: it was restored from a backup, or is another \
         etcd. Check etcd.endpoints. {}",
        RESTORE_HINT
    )]
    RolledBack {
        /// The highest revision seen.
        seen: i64,
        /// The revision now.
        now: i64,
    },
    /// etcd lacks a change that this node has seen, though its revision is not lower.
    #[error("etcd {lost}: it was restored from a backup, or keys were deleted. {}", RESTORE_HINT)]
    ChangeRolledBack {
        /// What it has instead, and what this node has seen.
        lost: String,
    },
    /// etcd has a part of one backup and a part of the metadata that it replaces.
    #[error(
        "`ketcd meta restore --replace` is replacing the metadata in etcd; if it was interrupted, run \
         it again"
    )]
    BeingReplaced,
    /// Another broker has seen changes that etcd lacks.
    #[error(
        "another broker refuses this etcd, which lacks changes that it has seen: `ketcd meta restore DIR \
         --replace` with the directories of all brokers brings the newer metadata back, and `ketcd meta \
         restore --accept` goes on without it"
    )]
    RefusedByOther,
    /// A new cluster would take clients' records in the place of one that can be restored.
    #[error(
        "etcd and the disks are empty, but {url} has the cluster {cluster_id}: `ketcd meta restore {url}` \
         brings it back; to begin a new cluster instead, set remote.storage.url to an empty bucket or prefix"
    )]
    ClusterInBucket { url: String, cluster_id: String },
    /// The bucket may have a cluster that can be restored.
    #[error(
        "etcd and the disks are empty, and {url} may have a cluster to restore, but cannot be read ({why}): \
         repair the object store or the settings remote.storage.*, which `ketcd doctor --store-only` tries; \
         to begin a new cluster without the bucket, remove remote.storage.url"
    )]
    BucketUnknown { url: String, why: String },
    /// This etcd belongs to a Kubernetes control plane.
    #[error(
        "this etcd holds a Kubernetes control plane (/registry/ keys); use another etcd, or force it with \
         etcd.allow.kubernetes=true"
    )]
    SharedWithKubernetes,
    /// The cluster has logins or ACLs, and everybody who reaches etcd could change them.
    #[error(
        "the cluster has logins or ACLs, but etcd at {endpoint} serves clients that have neither a password \
         nor a certificate: whoever reaches it can create users and ACLs"
    )]
    OpenEtcd { endpoint: String },
    /// The cluster uses a feature at a level that this version does not support.
    #[error(
        "the cluster is at level {finalized} of {feature}, this version supports {supported}: start a \
         version that supports it, or downgrade the feature first with `ketcd cluster features`"
    )]
    UnsupportedFeature {
        feature: String,
        /// Its finalized level.
        finalized: i16,
        /// What this version supports.
        supported: Levels,
    },
    /// A registered broker is older than the previous release.
    #[error(
        "broker {id} runs ketcd {version}, and this version shares a cluster only with {PREVIOUS_RELEASE} or \
         later: stop all brokers of {version}, and start them with this version. For an upgrade without \
         downtime, first upgrade all brokers to {PREVIOUS_RELEASE}"
    )]
    OldBroker { id: BrokerId, version: String },
    #[error("{option}: {why}")]
    InvalidOption {
        option: &'static str,
        /// What is wrong.
        why: String,
    },
    /// The state file cannot be read.
    #[error("{}: {why}; if the file is damaged, delete it", path.display())]
    StateFile {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// This handle was closed.
    #[error("the metadata session is closed: this broker is stopping")]
    Closed,
}

/// What the caller or an operator can do after an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// The same request, later.
    Retry,
    /// An operator must act. Then the same request may succeed.
    Operator,
    /// Another request.
    OtherRequest,
}

fn since_text(since: Duration) -> String {
    if since.is_zero() { String::new() } else { format!(" since {:.1} s", since.as_secs_f64()) }
}

impl MetadataError {
    /// What can be done about this error.
    pub const fn remedy(&self) -> Remedy {
        match self {
            Self::Unreachable { .. }
            | Self::UnknownOutcome { .. }
            | Self::Conflict { .. }
            | Self::BrokerNotLive { .. }
            | Self::NoSpace
            | Self::NotYetVisible { .. }
            | Self::NotController
            | Self::Closed => Remedy::Retry,
            Self::Refused { .. }
            | Self::Unreadable { .. }
            | Self::DuplicateNodeId { .. }
            | Self::ClusterIdMismatch { .. }
            | Self::OtherAdoption { .. }
            | Self::RolledBack { .. }
            | Self::ChangeRolledBack { .. }
            | Self::BeingReplaced
            | Self::RefusedByOther
            | Self::ClusterInBucket { .. }
            | Self::BucketUnknown { .. }
            | Self::SharedWithKubernetes
            | Self::OpenEtcd { .. }
            | Self::UnsupportedFeature { .. }
            | Self::OldBroker { .. }
            | Self::InvalidOption { .. }
            | Self::StateFile { .. } => Remedy::Operator,
            Self::AlreadyExists { .. }
            | Self::NotFound { .. }
            | Self::Invalid { .. }
            | Self::OverLimit { .. }
            | Self::TooLarge { .. } => Remedy::OtherRequest,
        }
    }

    /// Whether etcd has this cluster, but with older metadata than this broker has seen.
    pub const fn is_older_etcd(&self) -> bool {
        matches!(self, Self::RolledBack { .. } | Self::ChangeRolledBack { .. })
    }

    /// Whether etcd has no cluster, although this broker belongs to one.
    pub fn is_empty_etcd(&self) -> bool {
        matches!(self, Self::ClusterIdMismatch { found, .. } if found == "none")
    }

    /// Whether the same request may succeed later without a change by an operator.
    pub fn retriable(&self) -> bool {
        self.remedy() == Remedy::Retry
    }
}
