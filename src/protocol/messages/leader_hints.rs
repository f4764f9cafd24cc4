//! The leader's address in Produce v10+ and Fetch v16+ responses, for clients that sent the request to
//! another broker (KIP-951).

use kafka_protocol::protocol::StrBytes;

use crate::codec::message::message;

message! {
    /// The leader of a partition. -1 means unknown.
    #[derive(Copy)]
    pub struct CurrentLeader {
        /// Broker id.
        pub leader_id: i32 = -1,
        pub leader_epoch: i32 = -1,
    }

    /// Address of a broker in a [`CurrentLeader`].
    pub struct NodeEndpoint {
        /// Broker id.
        pub node_id: i32,
        /// Host of the listener that the client uses.
        pub host: StrBytes,
        /// Port of that listener.
        pub port: i32,
        /// The broker's rack, if it has one.
        pub rack: Option<StrBytes>,
    }
}
