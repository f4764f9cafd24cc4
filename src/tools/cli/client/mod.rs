//! The options with which a command reaches its cluster.

pub mod security;

use std::time::Duration;

use self::security::ClientSecurityArgs;
use crate::admin::{Error, Outcome};
use crate::client::with_port;

pub use crate::admin::client::*;
pub use crate::perf::reader;

/// How to reach a cluster: the options that every network command has.
#[derive(Debug, Clone, clap::Args)]
pub struct ConnectArgs {
    /// Brokers for the first connection: HOST[:PORT], separated by commas
    #[arg(short, long, value_name = "HOST:PORT", env = "KETCD_BROKERS", default_value = "localhost:9092")]
    pub bootstrap: String,
    /// Timeout for connections and responses
    #[arg(long, value_name = "TIME", env = "KETCD_TIMEOUT", default_value = "10s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
    /// TLS and authentication
    #[command(flatten)]
    pub security: ClientSecurityArgs,
}

/// Connects to the cluster that the options name.
pub async fn connect(args: &ConnectArgs) -> Outcome<Cluster> {
    Cluster::connect(args.security.load()?, addresses(args)?, args.timeout).await
}

/// Parses the bootstrap list.
pub fn addresses(args: &ConnectArgs) -> Outcome<Vec<String>> {
    let all = args.bootstrap.split(',').map(str::trim).filter(|one| !one.is_empty());
    all.map(|address| check_address(address).map(|()| address.to_owned())).collect()
}

/// Refuses everything but HOST and HOST:PORT: URLs, listener names, paths, invalid ports.
fn check_address(address: &str) -> Outcome {
    let after_scheme = address.split_once("://").map_or(address, |(_, rest)| rest);
    let plain = after_scheme.split('/').next().unwrap_or_default();
    let full = with_port(plain);
    let port = full.rsplit_once(':').map_or("", |(_, port)| port);
    let is_port = port.parse::<u16>().is_ok();
    let why = if !is_port {
        format!("{port:?} is not a port from 0 to 65535")
    } else if plain != address {
        "a broker is a host and a port, not a URL or a path".to_owned()
    } else {
        return Ok(());
    };
    let example = if is_port { plain } else { "localhost:9092" };
    Err(Error::invalid(format!("{address:?} is not the address of a broker: {why}"))
        .help(format!("write HOST:PORT: -b {example}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::ErrorKind;

    #[test]
    fn address_with_scheme_path_or_bad_port_is_refused() {
        for good in ["localhost", "localhost:9092", "::1", "[::1]:9092", "kafka-0.kafka"] {
            assert_eq!(check_address(good), Ok(()), "{good}");
        }
        for bad in ["http://a:9092", "PLAINTEXT://a:9092", "a:9092/", "a:9092/topic"] {
            let error = check_address(bad).unwrap_err();
            assert_eq!(
                (error.kind, error.remedies),
                (ErrorKind::InvalidInput, vec!["write HOST:PORT: -b a:9092".to_owned()])
            );
        }
        for bad in ["a:99999", "a:", "a:kafka"] {
            assert!(check_address(bad).unwrap_err().cause.contains("is not a port"), "{bad}");
        }
    }
}
