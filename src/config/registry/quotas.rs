//! The configuration of client quotas.

use std::time::Duration;

use super::table::keys;

keys! {
    /// Windows of quotas.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct QuotaConfig {
        ["Quotas"]
        /// Number of samples for client quotas. A client may use the quota of all samples in one burst.
        samples: u32 = "quota.window.num = 11 (int >=1 low)";
        /// Duration of a sample for client quotas.
        sample_seconds: u32 = "quota.window.size.seconds = 1 (int >=1 low)";
        /// Number of samples for the quota of topic changes.
        mutation_samples: u32 = "controller.quota.window.num = 11 (int >=1 low)";
        /// Duration of a sample for the quota of topic changes.
        mutation_sample_seconds: u32 = "controller.quota.window.size.seconds = 1 (int >=1 low)";
        /// Number of samples for leader.replication.throttled.rate. A leader may send the bytes of all
        /// samples in one burst.
        replication_samples: u32 = "replication.quota.window.num = 11 (int >=1 low)";
        /// Duration of a sample for leader.replication.throttled.rate.
        replication_sample_seconds: u32 = "replication.quota.window.size.seconds = 1 (int >=1 low)";
    }
}

impl QuotaConfig {
    /// The length of the quota window: a client may use the quota of this time in one burst.
    pub fn burst(&self) -> Duration {
        Duration::from_secs(u64::from(self.samples) * u64::from(self.sample_seconds))
    }

    /// The length of the quota window for topic changes. A client may use the quota of this time in one
    /// burst.
    pub fn mutation_burst(&self) -> Duration {
        Duration::from_secs(u64::from(self.mutation_samples) * u64::from(self.mutation_sample_seconds))
    }

    /// The length of the quota window for `leader.replication.throttled.rate`. A leader may send the bytes of
    /// this time in one burst.
    pub fn replication_burst(&self) -> Duration {
        Duration::from_secs(u64::from(self.replication_samples) * u64::from(self.replication_sample_seconds))
    }
}
