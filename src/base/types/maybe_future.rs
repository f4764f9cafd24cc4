//! A result that is available immediately, or later.
//!
//! Not an `async` function: its future does nothing before the first poll, but an append has its place in the
//! log from the call on. And a future that may wait must be boxed before that poll, which would cost each
//! small append an allocation.

use futures_util::future::{BoxFuture, Either, Ready, ready};
use tokio::sync::oneshot;

/// The result of an operation that rarely waits. Without a wait it costs no allocation.
#[must_use = "a result that follows later is lost unless it is awaited"]
pub enum MaybeFuture<T> {
    /// It is available.
    Ready(T),
    /// It will be available later.
    Pending(BoxFuture<'static, T>),
}

impl<T: Send + 'static> MaybeFuture<T> {
    /// Returns a sender, and the future that receives its value. If the sender is dropped without a value, as
    /// at shutdown, the value is `lost`.
    pub fn promise(lost: impl FnOnce() -> T + Send + 'static) -> (oneshot::Sender<T>, Self) {
        let (sender, receiver) = oneshot::channel();
        (sender, Self::Pending(Box::pin(async move { receiver.await.unwrap_or_else(|_| lost()) })))
    }

    /// Blocks the thread until the result is available. For threads that may block: tools, tests,
    /// housekeeping.
    pub fn wait_blocking(self) -> T {
        pollster::block_on(self)
    }

    /// Applies `change` to the result.
    pub fn map<U: Send + 'static>(self, change: impl FnOnce(T) -> U + Send + 'static) -> MaybeFuture<U> {
        match self {
            Self::Ready(value) => MaybeFuture::Ready(change(value)),
            Self::Pending(future) => MaybeFuture::Pending(Box::pin(async move { change(future.await) })),
        }
    }

    /// The result, if it is available now.
    pub fn ready(self) -> Option<T> {
        match self {
            Self::Ready(value) => Some(value),
            Self::Pending(_) => None,
        }
    }
}

impl<T> IntoFuture for MaybeFuture<T> {
    type Output = T;
    type IntoFuture = Either<Ready<T>, BoxFuture<'static, T>>;

    fn into_future(self) -> Self::IntoFuture {
        match self {
            Self::Ready(value) => Either::Left(ready(value)),
            Self::Pending(future) => Either::Right(future),
        }
    }
}

impl<T: std::fmt::Debug> std::fmt::Debug for MaybeFuture<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Ready(value) => f.debug_tuple("Ready").field(value).finish(),
            Self::Pending(_) => f.write_str("Pending"),
        }
    }
}
