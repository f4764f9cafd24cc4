//! The responses of a connection that are not ready. Each is a future, which the connection's task polls:
//! this costs no task.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use ketcd_broker::requests::reservation::Reservation;
use ketcd_handlers::{CloseReason, Response};

/// A panic of a handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Panicked {
    pub(super) api_key: i16,
    pub(super) message: String,
}

impl Panicked {
    pub(super) fn new(api_key: i16, payload: &(dyn Any + Send)) -> Self {
        let message = payload
            .downcast_ref::<&str>()
            .map(ToString::to_string)
            .or_else(|| payload.downcast_ref::<String>().cloned())
            .unwrap_or_else(|| "panic without a message".to_owned());
        Self { api_key, message }
    }
}

/// What a request holds while its response is not ready.
#[derive(Debug, Default)]
pub(super) struct RequestHolds {
    pub(super) frame_bytes: usize,
    pub(super) reservation: Reservation,
}

pub(super) struct ReadyResponse {
    /// The number of its request on the connection.
    pub(super) number: u64,
    pub(super) holds: RequestHolds,
    pub(super) response: Result<Response, CloseReason>,
}

struct PendingResponse {
    number: u64,
    api_key: i16,
    holds: RequestHolds,
    response: BoxFuture<'static, Result<Response, CloseReason>>,
}

impl Future for PendingResponse {
    type Output = Result<ReadyResponse, Panicked>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        match std::panic::catch_unwind(AssertUnwindSafe(|| this.response.as_mut().poll(cx))) {
            Ok(polled) => polled.map(|response| {
                Ok(ReadyResponse { number: this.number, holds: std::mem::take(&mut this.holds), response })
            }),
            Err(payload) => Poll::Ready(Err(Panicked::new(this.api_key, payload.as_ref()))),
        }
    }
}

#[derive(Default)]
pub(super) struct PendingResponses {
    /// Most connections have one at a time. In `others` it would cost an allocation, and that set wakes the
    /// task once more whenever it has polled all its futures.
    first: Option<PendingResponse>,
    others: FuturesUnordered<PendingResponse>,
}

impl PendingResponses {
    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none() && self.others.is_empty()
    }

    pub(super) fn push(
        &mut self,
        number: u64,
        api_key: i16,
        holds: RequestHolds,
        response: BoxFuture<'static, Result<Response, CloseReason>>,
    ) {
        let pending = PendingResponse { number, api_key, holds, response };
        if self.is_empty() {
            self.first = Some(pending);
        } else {
            self.others.push(pending);
        }
    }

    /// A response that has become ready. After `None`, the next one wakes the task.
    pub(super) fn take_ready(&mut self, cx: &mut Context<'_>) -> Result<Option<ReadyResponse>, Panicked> {
        if let Some(first) = &mut self.first
            && let Poll::Ready(ready) = first.poll_unpin(cx)
        {
            self.first = None;
            return ready.map(Some);
        }
        if self.others.is_empty() {
            return Ok(None);
        }

        match self.others.poll_next_unpin(cx) {
            Poll::Ready(ready) => ready.transpose(),
            Poll::Pending => Ok(None),
        }
    }
}
