//! Delivers records to share groups. The decisions are those of [`SharePartition`](crate::coordinator::share::partition::SharePartition).
//!
//! A request enters its session ([`sessions`]), which names the partitions. [`request`] applies the acknowledgements; `fetch` waits for
//! records, which `read` takes from the log.
//!
//! Requests never talk to a share coordinator. Tasks in the background load the state of a partition (`slot`), store it (`loaded`) and write
//! its dead letters (`dead_letters`); their requests are sent in batches (`channel`). A request serves the partitions that are ready.
//!
//! Partitions that no member fetches are loaded at the request of their share coordinator ([`idle`]).
//!
//! Read first: [`request`].

mod channel;
mod dead_letters;
mod failures;
mod fetch;
pub mod idle;
mod loaded;
pub mod lost;
mod read;
pub mod request;
pub mod sessions;
mod slot;
pub mod state;
