//! Validates the topics of one request as if its earlier topics had been created.

use std::collections::BTreeMap;
use std::sync::Arc;

use ketcd_base::types::{BrokerId, TopicName};
use ketcd_metadata::image::ClusterImage;
use parking_lot::Mutex;

use super::replica_limit::NewReplicas;
use crate::admin::Admin;
use crate::errors::ApiError;

/// Whether a request creates partitions or only validates them. It is made from the request's
/// `validate_only`, and all topics of the request use clones of one value.
#[derive(Debug, Clone)]
pub enum CreationMode {
    Create,
    Validate(Arc<Mutex<Validated>>),
}

impl From<bool> for CreationMode {
    fn from(validate_only: bool) -> Self {
        if validate_only { Self::Validate(Arc::default()) } else { Self::Create }
    }
}

/// What the earlier topics of a request would have added.
#[derive(Debug, Default)]
pub struct Validated {
    replicas: NewReplicas,
    /// The partitions under each prefix that has limits.
    partitions: BTreeMap<TopicName, usize>,
}

impl Admin {
    /// Checks that new partitions of `topic` fit beside those that are `validated`, and adds them to these.
    pub(super) fn validate_room(
        &self,
        image: &ClusterImage,
        topic: &TopicName,
        assignment: &[Vec<BrokerId>],
        validated: &Mutex<Validated>,
    ) -> Result<(), ApiError> {
        let Validated { replicas, partitions } = &mut *validated.lock();
        let with_earlier = |prefix: &TopicName| assignment.len() + partitions.get(prefix).unwrap_or(&0);
        image.check_partitions_by_prefix(topic.as_str(), with_earlier)?;
        self.replica_limit.validate(&NewReplicas::of(assignment), replicas)?;

        for (prefix, _) in image.limits_of(topic.as_str()) {
            *partitions.entry(prefix.clone()).or_default() += assignment.len();
        }
        Ok(())
    }
}
