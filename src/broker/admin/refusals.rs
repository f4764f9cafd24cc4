//! Refusals of everyday mistakes in Kafka's exact words, because programs search for them.
//! `tests/system/clients/everyday_errors.rs` compares them.

use std::collections::BTreeSet;

use ketcd_base::types::names::TOPIC_NAME_LENGTH_MAX;
use ketcd_base::types::{BrokerId, InvalidTopicName};
use ketcd_protocol::error::ErrorCode;

use crate::errors::ApiError;

/// A message with a longer name might not fit into a string of the protocol.
const NAME_SHOWN_MAX: usize = 1_000;

pub fn invalid_name(name: &str, why: &InvalidTopicName) -> ApiError {
    let name: String = name.chars().take(NAME_SHOWN_MAX).collect();
    let why = match why {
        InvalidTopicName::Empty => "the empty string is not allowed".to_owned(),
        InvalidTopicName::Dots => format!("'{name}' is not allowed"),
        InvalidTopicName::TooLong { .. } => {
            format!("the length of '{name}' is longer than the max allowed length {TOPIC_NAME_LENGTH_MAX}")
        }
        InvalidTopicName::IllegalCharacter { .. } => {
            format!(
                "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
            )
        }
    };
    ApiError::new(ErrorCode::InvalidTopicException, format!("Topic name is invalid: {why}"))
}

/// Checks that the replicas of a partition are different brokers, and known ones.
pub fn check_replicas(replicas: &[BrokerId], is_known: impl Fn(BrokerId) -> bool) -> Result<(), ApiError> {
    let includes = |what: String| {
        let message = format!("The manual partition assignment includes {what}.");
        Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message))
    };

    let mut seen = BTreeSet::new();
    for id in replicas {
        if !is_known(*id) {
            return includes(format!("broker {id}, but no such broker is registered"));
        }
        if !seen.insert(id) {
            return includes(format!("the broker {id} more than once"));
        }
    }
    Ok(())
}
