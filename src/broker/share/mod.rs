//! Delivers records to share groups. The decisions are those of [`SharePartition`](crate::coordinator::share::partition::SharePartition).
//!
//! A request enters its session ([`sessions`]), which names the partitions. Their state is loaded from the share coordinators, and stored
//! there again before a changed state is answered (`loaded`, [`state`]). [`request`] applies the acknowledgements; `fetch` waits for records,
//! which `read` takes from the log.
//!
//! Nothing runs between requests: a lock expires when the next request looks at its partition, and a waiting fetch wakes up for that.
//!
//! Read first: [`request`].

mod fetch;
mod loaded;
mod read;
pub mod request;
pub mod sessions;
pub mod state;
