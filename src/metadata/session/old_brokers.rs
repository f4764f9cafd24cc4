//! Keeps a broker from joining brokers that are older than the previous release. Only two consecutive
//! releases can share a cluster, so an upgrade from an earlier one must stop all brokers.

use etcd_client::GetOptions;
use ketcd_base::types::BrokerId;
use semver::Version;

use crate::error::MetadataError;
use crate::etcd::client::Connector;
use crate::keys::{BrokerImage, Key, Keys};
use crate::txn::Stored;

/// The oldest release whose brokers can share a cluster with this one.
pub(crate) const PREVIOUS_RELEASE: Version = Version::new(0, 7, 0);

impl Connector {
    /// Fails with [`MetadataError::OldBroker`] while a broker other than `me` is registered that is older
    /// than [`PREVIOUS_RELEASE`].
    pub(super) async fn check_releases(
        &self,
        keys: &Keys,
        me: Option<BrokerId>,
    ) -> Result<(), MetadataError> {
        let family = keys.family(&Key::BrokerLive(BrokerId(0)));
        let registered = self.get(family, Some(GetOptions::new().with_prefix())).await?;

        for stored in registered.kvs().iter().map(Stored::from) {
            // The image has no broker with an unreadable registration either, and health reports that key.
            let Ok(broker) = stored.decode::<BrokerImage>() else { continue };
            if let Ok(Key::BrokerLive(id)) = keys.parse(&stored.key)
                && Some(id) != me
                && is_old(&broker.value.version)
            {
                return Err(MetadataError::OldBroker { id, version: broker.value.version });
            }
        }
        Ok(())
    }
}

fn is_old(version: &str) -> bool {
    Version::parse(version).is_ok_and(|version| version < PREVIOUS_RELEASE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_before_the_previous_one_are_old() {
        assert!(["0.1.0", "0.6.0"].into_iter().all(is_old));
        assert!(!["0.7.0", "0.7.1", "0.8.0", "0.10.0", "1.0.0"].into_iter().any(is_old));
    }

    #[test]
    fn previous_release_moves_with_the_version() {
        let present = Version::parse(env!("CARGO_PKG_VERSION")).unwrap();
        assert_eq!((present.major, present.minor), (PREVIOUS_RELEASE.major, PREVIOUS_RELEASE.minor + 1));
    }
}
