//! What handlers of many items have in common: each item has its own outcome, which is written into its
//! result.

use std::collections::BTreeSet;
use std::time::Duration;

use ketcd_broker::errors::ApiError;

/// Writes the error of an item, if there is one, into its result. The results of the codec crate have no
/// common trait.
macro_rules! with_outcome {
    ($result:expr, $outcome:expr) => {
        match $outcome {
            Ok(()) => $result,
            Err(error) => $result.with_error_code(error.code.code()).with_error_message(error.text()),
        }
    };
}

pub(crate) use with_outcome;

/// Refuses an item in `repeated`: a response has only one outcome for each.
pub fn check_once<T: Ord>(repeated: &BTreeSet<T>, item: &T, what: &str) -> Result<(), ApiError> {
    if repeated.contains(item) {
        return Err(ApiError::invalid(format!("the request names the {what} more than once")));
    }
    Ok(())
}

/// The time limit of a request.
pub fn timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
}
