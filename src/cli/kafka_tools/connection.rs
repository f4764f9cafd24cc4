//! How Kafka's tools reach a cluster.

use std::path::PathBuf;
use std::time::Duration;

use crate::client::bootstrap::{Bootstrap, Source};
use crate::client::security::ClientSecurityArgs;
use crate::prelude::*;

/// `default.api.timeout.ms` of the Java client. Jobs that start together with their broker depend on it.
pub const API_TIMEOUT: Duration = Duration::from_secs(60);
/// Its `request.timeout.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub struct ServerArgs {
    /// Brokers for the first connection, separated by commas
    #[arg(short, long, value_name = "HOST:PORT", aliases = ["broker-list", "bootstrap_broker_list"])]
    bootstrap_server: String,
    /// File with client settings
    #[arg(short, long, value_name = "FILE", aliases = ["producer.config", "consumer.config"])]
    command_config: Option<PathBuf>,
    /// Kafka's tools skip such words. A health check without a shell may pass `|| exit 1`.
    #[arg(hide = true)]
    other_words: Vec<String>,
}

impl ServerArgs {
    pub fn options(&self) -> ConnectArgs {
        if !self.other_words.is_empty() {
            message!("warning: these arguments have no effect: {}", self.other_words.join(" "));
        }
        ConnectArgs {
            bootstrap: Bootstrap::of_kafka(&self.bootstrap_server, Source::CommandLine),
            timeout: REQUEST_TIMEOUT,
            security: ClientSecurityArgs::new(self.command_config.clone()),
        }
    }

    pub async fn connect(&self) -> Outcome<Cluster> {
        connect_patiently(&self.options()).await
    }
}

/// Waits for a broker that does not run yet.
pub async fn connect_patiently(options: &ConnectArgs) -> Outcome<Cluster> {
    let mut has_warned = false;
    retry(Some(API_TIMEOUT), async || {
        connect(options).await.inspect_err(|error| {
            if error.kind == ErrorKind::Unreachable && !std::mem::replace(&mut has_warned, true) {
                message!("waiting for a broker: {}", error.cause);
            }
        })
    })
    .await
}
