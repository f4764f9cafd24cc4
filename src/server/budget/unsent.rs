//! Keeps the reservations of one connection's responses, from the moment a response is ready until its last
//! byte is written.

use ketcd_base::types::Moment;
use ketcd_broker::requests::reservation::Reservation;

/// The first bytes of a connection's unsent responses are outside of the budget. A socket normally takes them
/// at once.
const OWN_RESPONSE_BYTES: usize = 16 << 10;

/// The time since which a response is ready, and how much the client had to read then to reach its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Backlog {
    pub(crate) since: Moment,
    pub(crate) bytes: usize,
}

/// The reservation of one unsent response.
#[derive(Debug)]
struct Kept {
    /// The number of its request on the connection.
    number: u64,
    reservation: Reservation,
    backlog: Backlog,
    /// The bytes that remain to be written up to its end; `None` while it waits for an older response.
    left_bytes: Option<usize>,
}

/// The memory of one connection's unsent responses.
#[derive(Debug, Default)]
pub(crate) struct UnsentMemory {
    /// The memory of the responses without a reservation, since all responses were last sent.
    own_bytes: usize,
    kept: Vec<Kept>,
}

impl UnsentMemory {
    /// Counts a response of `bytes` among the connection's own bytes, if it fits there.
    #[inline]
    pub(crate) const fn try_own(&mut self, bytes: usize) -> bool {
        let fits = self.own_bytes + bytes <= OWN_RESPONSE_BYTES;
        if fits {
            self.own_bytes += bytes;
        }
        fits
    }

    /// Keeps the reservation for the response to the request `number`.
    pub(crate) fn keep(&mut self, number: u64, reservation: Reservation, backlog: Backlog) {
        self.kept.push(Kept { number, reservation, backlog, left_bytes: None });
    }

    /// Notes that the response `number` is queued for the socket, and ends after `queued_bytes`.
    #[inline]
    pub(crate) fn queued(&mut self, number: u64, queued_bytes: usize) {
        if let Some(kept) = self.kept.iter_mut().find(|kept| kept.number == number) {
            kept.left_bytes = Some(queued_bytes);
        }
    }

    /// Releases the reservations of the responses that end within the `bytes` that were just written.
    #[inline]
    pub(crate) fn written(&mut self, bytes: usize) {
        if !self.kept.is_empty() {
            self.kept.retain_mut(|kept| {
                kept.left_bytes = kept.left_bytes.map(|left| left.saturating_sub(bytes));
                kept.left_bytes != Some(0)
            });
        }
    }

    /// Notes that no response is left.
    #[inline]
    pub(crate) const fn all_sent(&mut self) {
        self.own_bytes = 0;
    }

    /// Releases the reservations from the request `number` on, whose responses will never be sent.
    pub(crate) fn release_from(&mut self, number: u64) {
        self.kept.retain(|kept| kept.number < number);
    }

    /// The number of responses that have a reservation.
    #[inline]
    pub(crate) const fn reservations(&self) -> usize {
        self.kept.len()
    }

    /// Whether a response is in a part of the memory that holds more than its size.
    pub(crate) fn is_in_overdrawn_part(&self) -> bool {
        self.kept.iter().any(|kept| kept.reservation.is_in_overdrawn_part())
    }

    /// The backlog of the oldest response that holds memory which other clients may need.
    #[inline]
    pub(crate) fn oldest_that_delays_others(&self) -> Option<Backlog> {
        self.kept.iter().find(|kept| kept.reservation.delays_others()).map(|kept| kept.backlog)
    }
}
