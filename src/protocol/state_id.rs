//! How a request between brokers names the state that it may change, so that it is harmless if it arrives
//! late (rule T7).
//!
//! A broker repeats a request that got no response, and the first copy may arrive at any later time. For
//! example, a transaction coordinator commits a transaction whose first record has offset 40:
//!
//! 1. Its marker names no transaction. The leader writes nothing, and responds with the id of the open
//!    transaction, which contains the offset 40.
//! 2. The coordinator repeats the marker with that id. The request is delayed in a proxy.
//! 3. The coordinator takes both steps again through a third broker, and the leader writes the marker.
//! 4. The producer's next transaction begins at offset 45. The delayed request names the offset 40, so the
//!    leader refuses it.
//!
//! A sender repeats a request only while it still waits for the result. So a request can never name a state
//! that began after the sender went on. Only ketcd has these fields, and a request without them is not
//! compared.

use ketcd_base::types::mutation::{Mutation, mutated};

use crate::codec::message::message;

message! {
    /// Identifies an open transaction in a partition, or the stored state of a share partition. The default
    /// value identifies nothing.
    #[derive(Copy)]
    pub struct StateId {
        /// The scope within which `number` is not used twice: the leader epoch of a log, or one load of a
        /// coordinator's shard.
        pub scope: i64 = -1,
        pub number: i64 = -1,
    }
}

impl StateId {
    /// Whether a request that has `named` this or another state may change this state.
    pub fn admits(self, named: Option<Self>) -> bool {
        named.is_none_or(|named| named == self) || mutated(Mutation::T7AnyState)
    }
}
