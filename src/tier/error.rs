//! Why the remote tier cannot be read or changed.

use ketcd_base::types::Offset;
use ketcd_log::ReadError;

pub type TierResult<T = ()> = Result<T, TierError>;

/// None of these means that records were deleted (rule R4). Cheap enough to clone for each waiting request.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TierError {
    /// A call failed or took too long. A change may still be applied.
    #[error("{0}")]
    Store(String),
    #[error("the object store does not delete objects: {0}")]
    NotDeleted(String),
    #[error("the object {0} is no longer intact in the bucket, so its records stay on the disks")]
    Vanished(String),
    #[error("the controller has not marked the bucket as this cluster's yet")]
    NotMarked,
    #[error(
        "the bucket lacks the object {0}, so it is not this cluster's, or a restored cluster has taken \
         it over"
    )]
    WrongBucket(String),
    #[error("the bucket belongs to cluster {0}")]
    OtherCluster(String),
    #[error("this cluster is the rehearsal of a restore, and does not change the bucket")]
    ReadOnly,
    #[error("the bucket has later metadata than this cluster, whose etcd and disks went back together")]
    Outdated,
    #[error("the object {0} is missing")]
    Missing(String),
    #[error("the object {0} is damaged, or has the format of a later version")]
    Damaged(String),
    #[error("the manifest of {0} is missing")]
    NoManifest(String),
    #[error("a later leader has written {0}")]
    Fenced(String),
    #[error("the manifest is not loaded yet")]
    ManifestUnknown,
    #[error("records before offset {0} are missing: the manifest is outdated, or they expired in an outage")]
    Gap(Offset),
    #[error("the log does not continue the records in the bucket, which end at offset {0}")]
    Diverged(Offset),
    #[error("the offsets do not cover a range of unreadable records")]
    NothingToGiveUp,
    #[error(transparent)]
    Log(#[from] ReadError),
}

impl TierError {
    /// Whether the store works, but does not have the records.
    pub const fn is_loss(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged(_) | Self::NoManifest(_) | Self::Gap(_))
    }

    /// Whether leaders refuse appends, because the bucket may have used their offsets.
    pub const fn refuses_appends(&self) -> bool {
        matches!(self, Self::Outdated | Self::Diverged(_) | Self::Fenced(_))
    }

    /// Whether no records need to be given up, because the bucket has earlier manifests.
    pub fn is_damaged_manifest(&self) -> bool {
        matches!(self, Self::Damaged(name) if name.contains("/manifests/"))
    }

    /// What an operator does if this keeps a partition from being copied.
    pub fn repair(&self) -> &'static str {
        match self {
            _ if self.is_damaged_manifest() => {
                "bring it back from a copy, or move it out of the bucket so that the manifest before it \
                 applies"
            }
            Self::Store(_) | Self::NotMarked | Self::ManifestUnknown | Self::ReadOnly | Self::Vanished(_) => {
                "check the object store and the settings remote.storage.* with `ketcd doctor`"
            }
            Self::WrongBucket(_) => {
                "after a take-over, stop this cluster. Otherwise correct remote.storage.url. If the bucket \
                 is permanently lost, create that object, empty, in a new one, and restart the brokers"
            }
            Self::NotDeleted(_) => "allow the brokers to delete objects. `ketcd doctor` tries that",
            Self::OtherCluster(_) => {
                "give each cluster its own bucket or prefix in remote.storage.url. To bring that cluster \
                 back instead, run `ketcd meta restore URL` with an empty etcd and empty disks"
            }
            Self::Missing(_) | Self::Damaged(_) | Self::NoManifest(_) | Self::Gap(_) => {
                "bring the objects back from a copy of the bucket"
            }
            Self::Fenced(_) => {
                "make sure that this broker reaches etcd, and that no other cluster uses the bucket. If \
                 etcd and the disks were restored from snapshots, stop the brokers, and run `ketcd meta \
                 restore URL --replace --take-over`"
            }
            Self::Outdated | Self::Diverged(_) => {
                "stop the brokers, and take the bucket's metadata: `ketcd meta restore URL --replace \
                 --take-over`. Logs that differ from the bucket then become strays"
            }
            Self::Log(_) | Self::NothingToGiveUp => "see the other problems of this broker",
        }
    }
}

/// `None` if the store works, but does not have it intact.
pub(super) fn unless_lost<T>(read: TierResult<T>) -> TierResult<Option<T>> {
    match read {
        Err(error) if error.is_loss() => Ok(None),
        read => read.map(Some),
    }
}
