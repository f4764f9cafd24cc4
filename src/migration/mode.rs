//! Decides whether ZooKeeper or the metadata log has the current metadata of a broker that began with
//! ZooKeeper. This module does no I/O.
//!
//! The broker's directory alone cannot tell. Kafka's migration to KRaft leaves `version=0` in
//! `meta.properties` for good, and a migration that was reverted leaves a complete but outdated metadata log.
//! With the wrong metadata, an adoption would leave out the newer topics.

use super::kraft::{KafkaMetadata, Migration};

/// Where a cluster of Apache Kafka keeps its metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetadataSource {
    ZooKeeper,
    MetadataLog,
}

/// Why neither source can be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error("this cluster has finished its migration to KRaft, so ZooKeeper's metadata is outdated")]
    ZooKeeperIsOutdated,
    #[error("the settings have process.roles, but the metadata log knows no broker that has run with KRaft")]
    NeverRanWithKraft,
    #[error("the metadata log ends during a migration to KRaft, which may have been reverted since")]
    MayBeReverted,
}

impl Doubt {
    pub const fn repair(self) -> &'static str {
        match self {
            Self::ZooKeeperIsOutdated => {
                "leave out --zookeeper, and give --kafka-config the file with process.roles that Kafka \
                 has last run with"
            }
            Self::NeverRanWithKraft | Self::MayBeReverted => {
                "give --kafka-config the file that Kafka has last run with"
            }
        }
    }
}

/// Chooses the source. `configured` is what Kafka's settings say, if the user has named them. `log` is the
/// content of the metadata log, if the directories have one.
pub fn choose(
    configured: Option<MetadataSource>,
    log: Option<&KafkaMetadata>,
) -> Result<MetadataSource, Doubt> {
    let Some(log) = log else { return Ok(configured.unwrap_or(MetadataSource::ZooKeeper)) };
    let has_kraft_broker = log.brokers.values().any(|broker| !broker.is_migrating);

    match (configured, log.migration) {
        (Some(MetadataSource::ZooKeeper), Migration::Finished) => Err(Doubt::ZooKeeperIsOutdated),
        (Some(MetadataSource::ZooKeeper), _) => Ok(MetadataSource::ZooKeeper),
        (None, Migration::Unfinished) => Err(Doubt::MayBeReverted),
        _ if has_kraft_broker => Ok(MetadataSource::MetadataLog),
        (None, _) => Ok(MetadataSource::ZooKeeper),
        (Some(MetadataSource::MetadataLog), _) => Err(Doubt::NeverRanWithKraft),
    }
}

#[cfg(test)]
mod tests {
    use super::MetadataSource::{MetadataLog, ZooKeeper};
    use super::*;
    use crate::kraft_records::{MetadataRecord, RegisterBroker, ZkMigrationState};

    const MIGRATION: i8 = 1;
    const PRE_MIGRATION: i8 = 2;
    const POST_MIGRATION: i8 = 3;

    fn log(state: i8, is_migrating: bool) -> KafkaMetadata {
        let mut metadata = KafkaMetadata::default();
        metadata.apply(MetadataRecord::ZkMigrationState(ZkMigrationState { state }));
        metadata.apply(MetadataRecord::RegisterBroker(RegisterBroker {
            is_migrating,
            ..RegisterBroker::default()
        }));
        metadata
    }

    #[test]
    fn finished_migration_uses_the_metadata_log() {
        for state in [POST_MIGRATION, 0] {
            assert_eq!(choose(None, Some(&log(state, false))), Ok(MetadataLog));
            assert_eq!(choose(Some(MetadataLog), Some(&log(state, false))), Ok(MetadataLog));
        }
        assert_eq!(
            choose(Some(ZooKeeper), Some(&log(POST_MIGRATION, false))),
            Err(Doubt::ZooKeeperIsOutdated)
        );
    }

    #[test]
    fn settings_decide_while_a_migration_can_be_reverted() {
        let log = log(MIGRATION, false);
        assert_eq!(choose(Some(MetadataLog), Some(&log)), Ok(MetadataLog));
        assert_eq!(choose(Some(ZooKeeper), Some(&log)), Ok(ZooKeeper));
        assert_eq!(choose(None, Some(&log)), Err(Doubt::MayBeReverted));
    }

    #[test]
    fn metadata_log_is_not_used_before_a_broker_has_run_with_kraft() {
        assert_eq!(choose(Some(MetadataLog), Some(&log(PRE_MIGRATION, true))), Err(Doubt::NeverRanWithKraft));
        assert_eq!(choose(None, Some(&KafkaMetadata::default())), Ok(ZooKeeper));
        assert_eq!(choose(None, None), Ok(ZooKeeper));
    }
}
