//! What Testcontainers asks of `kafka-configs` in a container that it believes to have a ZooKeeper.

use std::ffi::OsString;
use std::path::Path;

use ketcd_base::sys::files::{read, small_file};
use ketcd_base::sys::host;

use crate::client::security::ClientSecurityArgs;
use crate::kafka_tools::connection::API_TIMEOUT;
use crate::prelude::*;

/// `/etc/confluent/docker/launch` puts the address of each listener into a file here, which the broker
/// follows.
const ADVERTISED: &str = "/tmp/advertised";
/// The module for Rust waits for this line after it has changed the addresses.
const AWAITED_LINE: &str = "Checking need to trigger auto leader balancing";

/// The module for Node creates its user with `--zookeeper`. The broker of this container takes the place of
/// that.
pub fn replace_zookeeper(arguments: &mut [OsString]) {
    let listener =
        std::env::var("KAFKA_INTER_BROKER_LISTENER_NAME").unwrap_or_else(|_| "PLAINTEXT".to_owned());
    if let Some(position) = arguments.iter().position(|argument| argument == "--zookeeper")
        && let Some([option, value, ..]) = arguments.get_mut(position..)
        && let Some(address) = local_address(&listener)
    {
        *option = "--bootstrap-server".into();
        *value = address.into();
    }
}

fn local_address(listener: &str) -> Option<String> {
    let listeners = std::env::var("KAFKA_LISTENERS").ok()?;
    let address =
        listeners.split(',').find_map(|entry| entry.trim().strip_prefix(listener)?.strip_prefix("://"))?;
    Some(format!("127.0.0.1:{}", address.rsplit_once(':')?.1))
}

pub fn follows_files() -> bool {
    read::is_directory(Path::new(ADVERTISED))
}

/// Changes `advertised.listeners`, which only Kafka with ZooKeeper can do through its protocol.
pub async fn advertise(listeners: &str) -> Outcome {
    for listener in listeners.split(',') {
        let unknown = || Error::invalid(format!("{listener} names none of KAFKA_LISTENERS"));
        let (name, address) = listener.trim().split_once("://").ok_or_else(unknown)?;
        let local = local_address(name).ok_or_else(unknown)?;

        let file = Path::new(ADVERTISED).join(name);
        small_file::create_directory_of(&file)
            .and_then(|()| small_file::replace_unsynced(&file, address.as_bytes()))
            .map_err(|error| Error::cannot_write(&file, &error))?;
        retry(Some(API_TIMEOUT), async || check_advertised(&local, address).await).await?;
    }
    host::write_to_container_log(AWAITED_LINE)
        .map_err(|error| Error::failure(format!("the log of the container cannot be written: {error}")))
}

async fn check_advertised(local: &str, address: &str) -> Outcome {
    let mut cluster =
        Cluster::connect(ClientSecurityArgs::default().load()?, vec![local.to_owned()], API_TIMEOUT).await?;
    let brokers = &cluster.refresh(Some(&[]), false).await?.brokers;
    if brokers.iter().any(|broker| format!("{}:{}", broker.host, broker.port) == address) {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Temporary, format!("the broker does not advertise {address}")))
}
