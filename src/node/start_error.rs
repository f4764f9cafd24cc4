//! Explains why a broker does not start. `ketcd adopt --check` gives the same explanations in advance.

use ketcd_embedded_etcd::StartError;
use ketcd_log::OpenError;
use ketcd_metadata::MetadataError;
use ketcd_operations::{Error, ErrorKind};
use ketcd_server::ServerError;

/// Exit code and help for a start that failed.
pub fn start_error(error: &anyhow::Error) -> Error {
    let text = format!("{error:#}");
    let config = |text| Error::new(ErrorKind::InvalidConfig, text);
    if let Some(metadata) = error.downcast_ref::<MetadataError>() {
        return match metadata {
            MetadataError::Unreachable { .. } => Error::new(ErrorKind::Unreachable, text).help(
                "start etcd, or set etcd.endpoints to where it runs (embedded: one inside this process)",
            ),
            MetadataError::Refused { .. } => {
                config(text).help("check etcd.user, etcd.password and the role of that user in etcd").help(
                    "with etcd.user, etcd needs authentication: etcdctl auth enable \
                     (docs/etcd.md#tls-and-authentication)",
                )
            }
            MetadataError::OpenEtcd { .. } => config(text)
                .help("make etcd require a certificate or a login: docs/etcd.md#tls-and-authentication")
                .help("on a network that you trust, allow it: etcd.insecure=true"),
            MetadataError::OtherAdoption { .. } => config(text)
                .help(
                    "after a second adoption, use an empty etcd or another cluster.name, and copy the \
                     metadata there first: ketcd meta copy --data NEW --etcd ADDRESS --cluster NAME",
                )
                .help("if the adoption has left this broker out, start it on empty log directories")
                .help(
                    "if etcd was made from these directories, for example before they were restored from a \
                     snapshot, start once with log.dirs.accept.moved=true",
                ),
            passing if passing.retriable() => Error::new(ErrorKind::Temporary, text),
            _ => config(text),
        };
    }
    if let Some(server) = error.downcast_ref::<ServerError>() {
        let ServerError::PortTaken { address, .. } = server else { return config(text) };
        let other_port = address.port().saturating_add(10_000);
        return config(text)
            .help(format!("ketcd dev --port {other_port}"))
            .help("for ketcd broker: change listeners or admin.listen");
    }
    if let Some(embedded) = error.downcast_ref::<StartError>() {
        return match embedded {
            StartError::Listen { .. } => config(text).help(
                "another port for it: --set etcd.embedded.listen=127.0.0.1:0 (ketcd dev --port P \
                 takes P+200)",
            ),
            StartError::NotLoopback { .. } | StartError::File(_) => config(text),
            StartError::Died => Error::new(ErrorKind::Internal, text),
        };
    }
    match error.downcast_ref::<OpenError>() {
        Some(OpenError::Mismatch { key: "pod", .. }) => {
            config(text).help("give each pod the volumes that it had").help(
                "if the StatefulSet was renamed, or its volumes were moved, on purpose: \
                 log.dirs.accept.moved=true",
            )
        }
        Some(OpenError::NoDirectory { .. } | OpenError::Io { .. }) => config(text)
            .help(
                "log.dirs must be writable for this user, on a disk that works and is not mounted read-only",
            )
            .help("in a pod: mount a volume there without readOnly, and set fsGroup")
            .help("another directory: --set log.dirs=DIR, or ketcd dev --data DIR"),
        Some(_) => config(text).help("another directory: ketcd dev --data DIR"),
        None => Error::failure(text),
    }
}
