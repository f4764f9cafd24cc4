//! The brokers for the first connection, and who has named them.

use std::ffi::OsStr;

use clap::builder::{StringValueParser, TypedValueParser};
use clap::parser::ValueSource;
use ketcd_client::with_port;
use ketcd_operations::{Error, Outcome};

use super::settings::Settings;

pub const VARIABLE: &str = "KETCD_BROKERS";
/// The second is librdkafka's older name.
const KEYS: &[&str] = &["bootstrap.servers", "metadata.broker.list"];

/// A later source wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Default,
    File,
    Variable,
    CommandLine,
}

#[derive(Debug, Clone)]
pub struct Bootstrap {
    /// Separated by commas.
    pub list: String,
    pub source: Source,
}

impl Bootstrap {
    /// Reads a list as Kafka's clients do: an address may begin with the name of a listener, and lack its
    /// host.
    pub fn of_kafka(list: &str, source: Source) -> Self {
        let addresses = list.split([',', ' ']).map(|address| {
            let address = address.split_once("://").map_or(address, |(_, rest)| rest);
            let lacks_host = address.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
            if lacks_host { format!("localhost{address}") } else { address.to_owned() }
        });
        Self { list: addresses.collect::<Vec<_>>().join(","), source }
    }

    /// An empty value counts: it is left of a template, and does not mean this machine.
    pub(super) fn of_settings(settings: &Settings, source: Source) -> Option<Self> {
        Some(Self::of_kafka(KEYS.iter().find_map(|key| settings.values.get(*key))?, source))
    }

    pub fn addresses(&self) -> Outcome<Vec<String>> {
        let all = self.list.split(',').map(str::trim).filter(|one| !one.is_empty());
        all.map(|address| check_address(address).map(|()| address.to_owned())).collect()
    }
}

/// Keeps where clap has found the value.
#[derive(Clone)]
pub(super) struct BootstrapParser;

impl TypedValueParser for BootstrapParser {
    type Value = Bootstrap;

    fn parse_ref(
        &self,
        command: &clap::Command,
        option: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Bootstrap, clap::Error> {
        self.parse_ref_(command, option, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &clap::Command,
        option: Option<&clap::Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<Bootstrap, clap::Error> {
        let source = match source {
            ValueSource::DefaultValue => Source::Default,
            ValueSource::EnvVariable => Source::Variable,
            _ => Source::CommandLine,
        };
        Ok(Bootstrap { list: StringValueParser::new().parse_ref(command, option, value)?, source })
    }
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
    use ketcd_operations::ErrorKind;

    use super::*;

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
