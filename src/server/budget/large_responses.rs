//! Limits the memory of large responses that the reservations of their requests do not cover (rule X3).
//!
//! A small request can have a response of megabytes, such as the list of all groups, and its size is known
//! only when it is built. The server counts each such response until it is sent. While they exceed the limit,
//! clients that read slowly have a deadline. That is too late for clients that open connections faster than
//! they time out, so each further large response closes its connection meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ketcd_handlers::{CloseReason, Response};

use crate::usage::UsageGuard;

/// A smaller response usually fits into the buffer of its socket, and so is not kept.
const LARGE_BYTES: usize = 256 << 10;

/// The large responses of all connections that are not sent yet.
#[derive(Debug, Clone)]
pub(crate) struct LargeResponses {
    used_bytes: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl LargeResponses {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { used_bytes: Arc::default(), bytes_max }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.used_bytes.load(Ordering::Relaxed) > self.bytes_max
    }

    /// Counts `response` until it is sent. The response that exceeds the limit is still admitted, so that a
    /// response of any size can be sent.
    #[inline]
    pub(crate) fn admit(&self, mut response: Response, is_for_broker: bool) -> Result<Response, CloseReason> {
        let bytes = response.counted_bytes();
        if bytes < LARGE_BYTES || is_for_broker {
            return Ok(response);
        }

        let mut usage = UsageGuard::new(Arc::clone(&self.used_bytes));
        let unsent_bytes = usage.sum();
        if unsent_bytes > self.bytes_max {
            return Err(CloseReason::ResponsesUnread { bytes, unsent_bytes });
        }

        usage.set(bytes);
        response.keep_until_sent(usage);
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const MIB: usize = 1 << 20;

    fn response(bytes: usize) -> Response {
        Bytes::from(vec![0; bytes]).into()
    }

    #[test]
    fn large_response_is_refused_until_earlier_ones_are_sent() {
        let responses = LargeResponses::new(MIB);
        let unsent = responses.admit(response(2 * MIB), false).unwrap();

        let refusal = CloseReason::ResponsesUnread { bytes: MIB, unsent_bytes: 2 * MIB };
        assert_eq!(responses.admit(response(MIB), false).unwrap_err(), refusal);

        drop(unsent);
        assert!(responses.admit(response(MIB), false).is_ok());
    }

    #[test]
    fn small_responses_fetched_records_and_responses_for_brokers_always_pass() {
        let responses = LargeResponses::new(MIB);
        let _unsent = responses.admit(response(2 * MIB), false).unwrap();

        assert!(responses.admit(response(1_000), false).is_ok());
        assert!(responses.admit(response(MIB), true).is_ok());
        assert!(responses.admit(Response { exempt_bytes: MIB, ..response(MIB + 1_000) }, false).is_ok());
    }
}
