//! `ketcd doctor`: runs the steps of a client one after another, and names the step that fails and the key to
//! change.

mod brokers;
mod records;
mod store;

use std::time::Duration;

use ketcd_client::{BrokerConn, ClientError};
use ketcd_config::PROTOCOL_MAP;
use ketcd_operations::client::CLIENT_ID;
use ketcd_security::client::ClientSecurity;

use super::client::addresses;
use crate::prelude::*;

const ADVERTISED: &str = "advertised.listeners";
const LISTENERS: &str = "listeners";

/// Options of `ketcd doctor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ketcd doctor -b kafka.example.org:9094
  ketcd doctor -b kafka-0.kafka:9092 --topic orders -o json
  ketcd doctor --store-only --config server.properties

Run it on the machine of the client, because the result depends on the network. Without --topic, it creates \
a topic, writes one record per broker, reads them, and deletes the topic.

With a broker's configuration, as in its pod, it also tries the object store of tiered storage: it writes, \
lists, reads and deletes objects below doctor/.")]
pub struct DoctorArgs {
    /// Check this existing topic instead of a new one, without writing a record to it
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    #[command(flatten)]
    store: store::StoreArgs,
    #[command(flatten)]
    common: CommonArgs,
}

/// One step, as `-o json` prints it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Step {
    step: String,
    ok: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    warning: bool,
    detail: String,
    /// The broker configuration key to change.
    key: Option<String>,
    help: Option<String>,
}

impl Step {
    const fn result(&self) -> &'static str {
        match self {
            Self { ok: false, .. } => "FAILED",
            Self { warning: true, .. } => "warning",
            _ => "ok",
        }
    }
}

/// Why a step failed; the place is the broker configuration key to change.
fn fault(cause: impl ToString, key: impl Into<Option<&'static str>>, help: &str) -> Error {
    with_key(Error::failure(cause.to_string()).help(help), key.into())
}

/// Sets the place of `error` to `key`, the broker configuration key to change. An error from code that other
/// commands share gets its key this way.
fn with_key(error: Error, key: Option<&'static str>) -> Error {
    Error { place: key.map(str::to_owned), ..error }
}

#[derive(Debug, Default)]
struct Report(Vec<Step>);

impl Report {
    /// Records a step. `None` if it failed.
    fn note<T>(&mut self, step: &str, result: Outcome<(T, String)>) -> Option<T> {
        let (value, detail, fault) = match result {
            Ok((value, detail)) => (Some(value), detail, None),
            Err(fault) => (None, fault.cause.clone(), Some(fault)),
        };
        self.0.push(Step {
            step: step.to_owned(),
            ok: value.is_some(),
            warning: false,
            detail,
            key: fault.as_ref().and_then(|fault| fault.place.clone()),
            help: fault.and_then(|fault| fault.remedies.into_iter().next()),
        });
        value
    }

    /// Records a step that works, but may not do what the operator expects.
    fn warn(&mut self, step: &str, detail: String) {
        self.0.push(Step { step: step.to_owned(), ok: true, warning: true, detail, key: None, help: None });
    }

    /// Turns the failures to reach a bootstrap address into warnings, because another address has worked. A
    /// client then connects too, and the address most likely belongs to a broker that is down.
    fn excuse_unreachable_addresses(&mut self) {
        for step in self.0.iter_mut().filter(|step| !step.ok && ["name", "tcp"].contains(&step.step.as_str()))
        {
            let detail = format!("{}; its broker may be offline: see ketcd cluster health", step.detail);
            *step = Step { step: step.step.clone(), ok: true, warning: true, detail, key: None, help: None };
        }
    }

    /// The first failure, as the command's error.
    fn ended(&self) -> Outcome {
        let Some(failed) = self.0.iter().find(|step| !step.ok) else { return Ok(()) };
        let mut error = Error::failure(format!("{}: {}", failed.step, failed.detail));
        if let Some(key) = &failed.key {
            error = error.help(format!("check this broker setting: {key} (ketcd config explain {key})"));
        }
        error.remedies.extend(failed.help.clone());
        Err(error)
    }
}

/// Runs the command.
pub async fn run(args: DoctorArgs) -> Outcome {
    let mut report = Report::default();
    let mut is_there = false;
    let security = args.common.connect.security.load()?;
    let mut store = args.store.load()?;
    let given = addresses(&args.common.connect)?;
    if !args.store.store_only {
        for address in given {
            is_there |= enter(&mut report, &security, &address, args.common.connect.timeout).await.is_some();
        }
    }
    let mut cluster = None;
    if is_there {
        report.excuse_unreachable_addresses();
        let bootstrap = addresses(&args.common.connect)?;
        let cluster =
            cluster.insert(Cluster::connect(security, bootstrap, args.common.connect.timeout).await?);
        check_cluster(&mut report, &args, cluster).await?;
        if store.url.is_none() && report.ended().is_ok() {
            store.url = store::folder_of(cluster).await;
        }
    }
    if store.url.is_some() || args.store.store_only {
        store::check(&mut report, store, cluster.as_mut()).await;
    }
    args.common.output.list(&report.0, Table::new(&["STEP", "RESULT", "DETAIL"]).wide(&["KEY"]), |step| {
        json!([step.step, step.result(), step.detail, step.key])
    })?;
    report.ended()
}

/// Connects to the broker at the address that the client was given.
async fn enter(
    report: &mut Report,
    security: &ClientSecurity,
    address: &str,
    timeout: Duration,
) -> Option<()> {
    let connected = BrokerConn::connect_bare(security, address, CLIENT_ID, timeout).await;
    if let Err(error @ ClientError::Unresolved { .. }) = &connected {
        let help = "the name cannot be resolved on this machine: check the name and the DNS server";
        return report.note("name", Err(fault(error, None, help)));
    }
    report.note("name", Ok(((), address.to_owned())))?;
    if let Err(error @ ClientError::Tls { .. }) = connected {
        report.note("tcp", Ok(((), "connected".to_owned())));
        return report.note("tls", Err(with_key(error.into(), Some("ssl.keystore.location"))));
    }
    let connected = connected.map_err(|error| {
        let help = "no process listens there, or a firewall or a Service without endpoints blocks the way; a \
            listener on 127.0.0.1 or localhost is for its own machine only";
        fault(error, LISTENERS, help)
    });
    let to = |peer: BrokerConn| {
        let detail = peer.remote().map_or_else(String::new, |remote| format!("connected to {remote}"));
        (peer, detail)
    };
    let mut peer = report.note("tcp", connected.map(to))?;
    let spoken = peer.negotiate().await.map_err(protocol_fault);
    let encryption =
        if security.has_tls() { "the certificate is valid" } else { "none: the listener does not use TLS" };
    report.note("tls", spoken.map(|()| ((), encryption.to_owned())))?;
    let logged_in = match peer.log_in(security).await {
        Ok(()) => peer.call(&MetadataRequest::default().with_topics(Some(Vec::new()))).await,
        Err(error) => Err(error),
    };
    let logged_in = logged_in.map_err(|error| match error {
        ClientError::Closed { .. } => fault(
            "the broker closes the connection of a client that does not authenticate",
            PROTOCOL_MAP,
            "this listener requires SASL authentication: -X security.protocol=SASL_PLAINTEXT or SASL_SSL, \
             with a user and a password",
        ),
        other => with_key(other.into(), None),
    });
    let who = security.credentials().map_or_else(
        || "not required".to_owned(),
        |credentials| format!("as {} with {}", credentials.user, credentials.mechanism),
    );
    report.note("login", logged_in.map(|_| ((), who)))
}

/// Explains a port that accepts connections but does not speak Kafka's protocol.
fn protocol_fault(error: ClientError) -> Error {
    match error {
        ClientError::LooksLikeTls { .. } | ClientError::Closed { .. } => fault(
            error,
            PROTOCOL_MAP,
            "a TLS listener closes the connection like this: -X security.protocol=SSL or SASL_SSL",
        ),
        ClientError::LooksLikeHttp { .. } => fault(
            error,
            LISTENERS,
            "that is the port of another service, such as the admin port (admin.listen)",
        ),
        ClientError::Timeout { .. } => fault(
            error,
            None,
            "the broker accepts connections and does not respond: check /readyz?verbose on its admin port",
        ),
        other => with_key(other.into(), None),
    }
}

/// Checks the cluster's metadata, each advertised address, and the way of records.
async fn check_cluster(report: &mut Report, args: &DoctorArgs, cluster: &mut Cluster) -> Outcome {
    let metadata = cluster.refresh(Some(&[]), false).await?.clone();
    let id = metadata.cluster_id.as_ref().map(|id| id.to_string()).unwrap_or_default();
    let found = match metadata.brokers.len() {
        0 => Err(fault(
            "no broker has an address for this listener",
            ADVERTISED,
            "each listener that clients use needs an address there; one that comes from a file is left out \
             until the file has it",
        )),
        brokers => Ok(((), format!("cluster {id}, {}", count(brokers, "broker")))),
    };
    if report.note("metadata", found).is_none()
        || !brokers::check(report, cluster, &metadata.brokers, &id).await?
    {
        return Ok(());
    }

    match &args.topic {
        Some(name) => records::check_existing(report, cluster, name).await,
        None => records::check_temporary(report, cluster, metadata.brokers.len()).await,
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_failure_becomes_error_with_step_key_and_help() {
        let mut report = Report::default();
        assert_eq!(report.note("name", Ok((1, "a:9092".to_owned()))), Some(1));
        assert_eq!(report.ended(), Ok(()));
        let refused = fault("a:9092: connection refused", LISTENERS, "look there");
        assert_eq!(report.note::<()>("tcp", Err(refused)), None);
        report.note::<()>("later", Err(fault("x", None, "y")));
        let error = report.ended().unwrap_err();
        assert_eq!(error.cause, "tcp: a:9092: connection refused");
        assert!(
            error.remedies[0].contains("broker setting: listeners") && error.remedies[1] == "look there",
            "{error}"
        );
    }
}
