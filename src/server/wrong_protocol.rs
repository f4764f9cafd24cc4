//! Interprets the first four bytes of a frame: a length, or the signature of another protocol.

use std::ops::RangeInclusive;

/// The shortest request: API key, version, correlation id (a header of version 0).
pub(super) const REQUEST_BYTES_MIN: usize = 8;

/// Recognizes another protocol by its first bytes. Returns its name and a hint for the operator.
fn other_protocol(prefix: [u8; 4]) -> Option<(&'static str, &'static str)> {
    const ADMIN: &str = "this is a Kafka port: the HTTP endpoints are on admin.listen, other HTTP clients \
        need a Kafka REST proxy";
    const ELSEWHERE: &str = "this is a Kafka port: point that client elsewhere";
    Some(match &prefix {
        [0x16, 0x03, 0x00..=0x04, _] => {
            ("TLS", "this listener is plaintext: set security.protocol=PLAINTEXT in the client")
        }
        b"GET " | b"POST" | b"PUT " | b"HEAD" | b"OPTI" | b"DELE" | b"PATC" | b"CONN" | b"TRAC" => {
            ("HTTP", ADMIN)
        }
        b"PRI " => ("HTTP/2", ADMIN),
        b"PROX" | [0x0D, 0x0A, 0x0D, 0x0A] => {
            ("the PROXY protocol", "switch the PROXY protocol off for this port in the load balancer")
        }
        b"SSH-" => ("SSH", ELSEWHERE),
        [b'*', b'0'..=b'9', b'\r', b'\n'] => ("Redis", ELSEWHERE),
        b"AMQP" => ("AMQP", ELSEWHERE),
        _ => return None,
    })
}

/// Why a frame is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum FrameError {
    #[error("the peer spoke {protocol}, not Kafka")]
    Foreign { protocol: &'static str, hint: &'static str },
    #[error("the frame's length is negative ({length})")]
    Negative { length: i32 },
    #[error("a frame of {length} bytes is too short for a request")]
    TooShort { length: usize },
    #[error("a frame of {length} bytes is longer than socket.request.max.bytes ({max})")]
    TooLong { length: usize, max: usize },
    #[error("a frame of {length} bytes is larger than queued.max.request.bytes allows ({budget})")]
    OverBudget { length: usize, budget: usize },
}

impl FrameError {
    /// Advice for the operator or the client.
    pub(super) const fn hint(self) -> &'static str {
        match self {
            Self::Foreign { hint, .. } => hint,
            Self::Negative { .. } | Self::TooShort { .. } => {
                "check that the client speaks the Kafka protocol"
            }
            Self::TooLong { .. } => "send smaller requests, or raise socket.request.max.bytes",
            Self::OverBudget { .. } => "send smaller requests, or raise queued.max.request.bytes",
        }
    }
}

/// The length in `prefix`, if a frame of that length is allowed.
///
/// `first`: no valid request has arrived on this connection yet, so the signature of another protocol takes
/// precedence over a valid length.
pub(super) fn frame_length(
    prefix: [u8; 4],
    first: bool,
    lengths: RangeInclusive<usize>,
    budget: usize,
) -> Result<usize, FrameError> {
    let raw = i32::from_be_bytes(prefix);
    let legal = usize::try_from(raw).is_ok_and(|length| lengths.contains(&length));
    if (first || !legal)
        && let Some((protocol, hint)) = other_protocol(prefix)
    {
        return Err(FrameError::Foreign { protocol, hint });
    }
    match usize::try_from(raw) {
        Err(_) => Err(FrameError::Negative { length: raw }),
        Ok(length) if length < *lengths.start() => Err(FrameError::TooShort { length }),
        Ok(length) if length > *lengths.end() => Err(FrameError::TooLong { length, max: *lengths.end() }),
        Ok(length) if length > budget => Err(FrameError::OverBudget { length, budget }),
        Ok(length) => Ok(length),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 100 << 20;

    fn length(prefix: [u8; 4]) -> Result<usize, FrameError> {
        frame_length(prefix, true, REQUEST_BYTES_MIN..=MAX, MAX)
    }

    #[test]
    fn other_protocols_are_detected_by_their_first_bytes() {
        for (prefix, protocol) in [
            ([0x16, 0x03, 0x01, 0x00], "TLS"),
            (*b"GET ", "HTTP"),
            (*b"PRI ", "HTTP/2"),
            (*b"SSH-", "SSH"),
            (*b"PROX", "the PROXY protocol"),
            ([0x0D, 0x0A, 0x0D, 0x0A], "the PROXY protocol"),
        ] {
            let refusal = length(prefix).unwrap_err().to_string();
            assert_eq!(refusal, format!("the peer spoke {protocol}, not Kafka"));
        }
    }

    #[test]
    fn length_limits_are_enforced() {
        assert_eq!(length([0, 0, 0, 8]), Ok(8));
        assert_eq!(length([0, 0, 0, 7]), Err(FrameError::TooShort { length: 7 }));
        assert_eq!(length([0, 0, 0, 0]), Err(FrameError::TooShort { length: 0 }));
        assert_eq!(length([0xff, 0xff, 0xff, 0xff]), Err(FrameError::Negative { length: -1 }));
        let max = u32::try_from(MAX).unwrap();
        assert_eq!(length(max.to_be_bytes()), Ok(MAX));
        assert_eq!(length((max + 1).to_be_bytes()), Err(FrameError::TooLong { length: MAX + 1, max: MAX }));
        assert_eq!(
            length(i32::MAX.to_be_bytes()),
            Err(FrameError::TooLong { length: 0x7fff_ffff, max: MAX })
        );
        let over = FrameError::OverBudget { length: 9, budget: 8 };
        assert_eq!(frame_length([0, 0, 0, 9], false, REQUEST_BYTES_MIN..=MAX, 8), Err(over));
    }

    #[test]
    fn tls_signature_counts_as_a_length_after_a_valid_request() {
        let huge = usize::try_from(i32::MAX).unwrap();
        assert_eq!(
            frame_length([0x16, 0x03, 0x01, 0], false, REQUEST_BYTES_MIN..=huge, huge),
            Ok(369_295_616)
        );
        assert!(frame_length([0x16, 0x03, 0x01, 0], true, REQUEST_BYTES_MIN..=huge, huge).is_err());
    }
}
