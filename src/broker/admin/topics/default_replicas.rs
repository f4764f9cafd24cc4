//! The number of replicas of a topic for which the client has not asked for any number.
//!
//! Without `default.replication.factor`, Apache Kafka makes one replica, which loses its records with one
//! disk. ketcd makes as many as the cluster can hold, up to three.

use ketcd_config::{DEFAULT_REPLICAS_MAX, EtcdEndpoints};
use ketcd_metadata::image::ClusterImage;

use crate::admin::Admin;
use crate::admin::assignment::Hosts;

impl Admin {
    /// The `default.replication.factor` that is in effect.
    pub fn default_replicas(&self, image: &ClusterImage) -> i16 {
        self.cx.broker_config().default_replication_factor.unwrap_or_else(|| one_for_each_broker(image))
    }

    /// Waits in a starting cluster until the default can grow no more, or until the topic `name` exists. A
    /// broker with an embedded etcd expects no others.
    pub(super) async fn wait_for_default_replicas(&self, name: &str) {
        let config = self.cx.broker_config();
        let is_alone = matches!(config.etcd.endpoints, EtcdEndpoints::Embedded { .. });
        if config.default_replication_factor.is_none() && !is_alone {
            let suffices = |image: &ClusterImage| {
                image.topic(name).is_some() || one_for_each_broker(image) == DEFAULT_REPLICAS_MAX
            };
            self.cx.wait_for_brokers(suffices).await;
        }
    }
}

/// Offline brokers count, so that a topic does not get fewer replicas during a rolling upgrade.
fn one_for_each_broker(image: &ClusterImage) -> i16 {
    let brokers = Hosts::of(image).count_staying(image);
    i16::try_from(brokers).unwrap_or(i16::MAX).clamp(1, DEFAULT_REPLICAS_MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ketcd_base::types::{BrokerEpoch, BrokerId};
    use ketcd_metadata::image::{BrokerImage, ConfigEntity};

    use super::*;
    use crate::admin::leaving::LEAVING;

    #[test]
    fn running_and_offline_brokers_count_unless_they_are_leaving() {
        for (known, running, leaving, expected) in
            [(0, 0, 0, 1), (1, 1, 0, 1), (2, 2, 0, 2), (3, 1, 0, 3), (5, 5, 0, 3), (3, 3, 1, 2), (3, 1, 2, 1)]
        {
            let mut image = ClusterImage::default();
            for id in (0..known).map(BrokerId) {
                image.broker_meta.insert(id, Arc::default());
            }
            for id in (0..running).map(BrokerId) {
                image.brokers.insert(id, Arc::new(BrokerImage::of(id, BrokerEpoch(1))));
            }
            for id in (known - leaving..known).map(BrokerId) {
                let mark = [(LEAVING.to_owned(), "true".to_owned())];
                image.configs.insert(ConfigEntity::Broker(id), Arc::new(mark.into()));
            }

            assert_eq!(one_for_each_broker(&image), expected, "{known} {running} {leaving}");
        }
    }
}
