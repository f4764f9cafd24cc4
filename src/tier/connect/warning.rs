//! What works in another way than the settings of the store suggest.

use std::fmt;

use ketcd_client::reports::Message;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetupWarning {
    ConfigFileNotRead,
    SharedFileNotRead,
    RoleNotAssumed,
    /// `object_store` sends none to this cloud.
    NoChecksums,
    ChecksumsRefused {
        cause: String,
    },
}

impl fmt::Display for SetupWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = match self {
            Self::ConfigFileNotRead => Message {
                fact: "AWS_CONFIG_FILE is not read",
                consequence: "its region and endpoint have no effect",
                repair: "set remote.storage.region and remote.storage.endpoint instead",
            },
            Self::SharedFileNotRead => Message {
                fact: "AWS_SHARED_CREDENTIALS_FILE is not read",
                consequence: "the other credentials of this broker are used",
                repair: "remove one of the two",
            },
            Self::RoleNotAssumed => Message {
                fact: "role_arn is not assumed, because that needs a web identity token",
                consequence: "requests to the object store lack the permissions of the role",
                repair: "use keys that have the permissions themselves",
            },
            Self::NoChecksums => Message {
                fact: "uploads to this kind of object store have no checksum",
                consequence: "only TLS protects them on their way",
                repair: "make sure that the endpoint begins with https://. Nothing else is needed",
            },
            Self::ChecksumsRefused { cause } => Message {
                fact: &format!("uploads have no checksum, because the object store refuses them ({cause})"),
                consequence: "only TLS protects them on their way",
                repair: "make sure that the endpoint begins with https://. Nothing else is needed",
            },
        };
        message.fmt(f)
    }
}
