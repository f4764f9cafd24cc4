//! The second cluster of a command that works with two: the source of a mirror, or the target of a copy.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use ketcd_operations::client::Cluster;
use ketcd_operations::{Error, Outcome};

use super::bootstrap::{Bootstrap, Source};
use super::security::ClientSecurityArgs;

/// A cluster that two options name, such as `--from` and `--from-config`. The variables and files for the
/// command's own cluster do not apply to it.
pub struct OtherCluster<'a> {
    /// What the cluster is for the command, such as `source`.
    pub role: &'static str,
    /// The name of the option with its brokers. The option with its file has `-config` after that name.
    pub option: &'static str,
    pub brokers: Option<&'a str>,
    pub config: Option<&'a PathBuf>,
    /// The settings in the file, which may be a pipe that can be read only once.
    pub settings: &'a OnceLock<ClientSecurityArgs>,
    /// Marks an error as one of this cluster.
    pub mark: fn(Error) -> Error,
}

impl OtherCluster<'_> {
    pub const fn is_given(&self) -> bool {
        self.brokers.is_some() || self.config.is_some()
    }

    fn settings(&self) -> &ClientSecurityArgs {
        self.settings.get_or_init(|| ClientSecurityArgs::new(self.config.cloned()))
    }

    pub fn addresses(&self) -> Outcome<Vec<String>> {
        let Self { role, option, .. } = self;
        let named = self.brokers.map(|list| Bootstrap::of_kafka(list, Source::CommandLine));
        let bootstrap = named.or(self.settings().bootstrap()?);
        let addresses = bootstrap.map(|bootstrap| bootstrap.addresses()).transpose().map_err(self.mark)?;
        addresses.filter(|addresses| !addresses.is_empty()).ok_or_else(|| {
            Error::invalid(format!("the {role} is not named")).help(format!(
                "add --{option} HOST:PORT, or --{option}-config with a file that has bootstrap.servers"
            ))
        })
    }

    /// Checks the options, and returns the attempt to connect.
    pub fn connection(&self, timeout: Duration) -> Outcome<impl Future<Output = Outcome<Cluster>> + use<>> {
        let Self { role, option, mark, .. } = *self;
        let addresses = self.addresses()?;
        let security = self.settings().load().map_err(mark)?;
        Ok(async move {
            let connected = async {
                let mut cluster = Cluster::connect(security, addresses, timeout).await?;
                // A listener that wants a login closes the connection only at this request.
                cluster.brokers().await?;
                Ok(cluster)
            };
            connected.await.map_err(|error| {
                mark(error).help(format!(
                    "--{option} names the {role}, and --{option}-config FILE has its TLS and SASL settings"
                ))
            })
        })
    }
}
