//! Why a full read or a watch has failed. Both are tried again.

use tokio::task::JoinError;

use crate::error::MetadataError;
use crate::etcd::call_error::CallError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReloadError {
    #[error(transparent)]
    Call(#[from] CallError),
    /// etcd does not continue what this broker has seen.
    #[error(transparent)]
    Restore(#[from] MetadataError),
    /// The task that reads this broker's copy of the metadata has panicked.
    #[error(transparent)]
    Copy(#[from] JoinError),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum WatchError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Stream(Box<etcd_client::Error>),
    #[error("the stream ended")]
    Ended,
    #[error("canceled by the server: {reason}")]
    Canceled { reason: String },
    #[error("its connection does not respond")]
    DeadConnection,
    #[error("it delivers nothing new")]
    Stuck,
}

impl From<etcd_client::Error> for WatchError {
    fn from(error: etcd_client::Error) -> Self {
        Self::Stream(Box::new(error))
    }
}
