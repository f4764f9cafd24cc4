//! Why there is no client for the store. No message has a secret.

use std::io;
use std::path::PathBuf;

use super::SetupWarning;

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("remote.storage.url is not set")]
    NoUrl,
    #[error("remote.storage.url {rule}")]
    InvalidUrl { rule: String },
    #[error("remote.storage.url must begin with s3://, gs://, az:// or file://")]
    UnknownScheme,
    #[error(transparent)]
    InvalidPrefix(#[from] object_store::path::Error),
    #[error("folder {path} cannot be used: {cause}")]
    Folder { path: String, cause: String },
    #[error("{setting} {} {cause}", path.display())]
    CredentialsFile { setting: &'static str, path: PathBuf, cause: CredentialsError },
    #[error(
        "there are no credentials: set remote.storage.credentials.file, or \
         remote.storage.instance.credentials=true to ask the cloud's metadata address"
    )]
    NoCredentials,
    /// What the builder of the cloud's client says.
    #[error("{cause}")]
    Client { cause: String },
}

/// Why the client of a cloud cannot be built. The library's errors may have secrets, so these become
/// [`SetupError::Client`] without them.
#[derive(Debug, thiserror::Error)]
pub(super) enum BuildError {
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error("{}", SetupWarning::RoleNotAssumed)]
    RoleNotAssumed,
    #[error("the access key id, session token or region has a space or a special character")]
    InvalidCharacter,
    #[error(
        "name the storage account: account_name in remote.storage.credentials.file, or the variable \
         AZURE_STORAGE_ACCOUNT_NAME"
    )]
    NoAccount,
    #[error("{credentials} cannot be used: {cause}")]
    UnusableCredentials { credentials: &'static str, cause: String },
    #[error("the client cannot be built")]
    Builder(#[from] object_store::Error),
}

/// What is wrong with a file of credentials.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("has no NAME=VALUE in line {line}")]
    NoValue { line: usize },
    #[error("has no profile [{0}]: the variable AWS_PROFILE chooses one")]
    NoProfile(String),
    #[error("must have {wanted}")]
    Incomplete { wanted: &'static str },
}
