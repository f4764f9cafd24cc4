//! The five requests of brokers to a share coordinator. Each names a group and has one [`PartitionRequest`]
//! per partition.
//!
//! Between ketcd brokers, the field `state` of a request names the state that the request may change, and the
//! field `state` of its response names the present state. [`state_id`](crate::state_id) explains why.

use std::sync::Arc;

use kafka_protocol::protocol::Request;
use ketcd_base::types::TopicId;

use super::share_group::PartitionOutcome;
use crate::codec::message::{ResponseFields, api, message};
use crate::error::ErrorCode;
use crate::state_id::StateId;

/// The start offset of a partition that the group has not read yet.
pub const NO_START: i64 = -1;

/// The `checked_epoch` of a leader that has not compared the state with its log.
pub const NOT_CHECKED: i32 = i32::MIN;

message! {
    /// Initializes or resets the state of the group in this partition.
    pub struct InitializeState {
        pub index: i32,
        /// Increases with each initialization.
        pub state_epoch: i32,
        /// With [`NO_START`], `share.auto.offset.reset` applies.
        pub start_offset: i64,
        pub state: Option<StateId> [0+, tag 10002],
    }

    /// The leader of the partition loads the state, and fences earlier leaders.
    pub struct ReadState {
        pub index: i32,
        pub leader_epoch: i32,
        /// The stored leader epoch for which the leader has computed `valid_end`. Only ketcd has these two
        /// fields.
        pub checked_epoch: i32 [0+, tag 10000] = NOT_CHECKED,
        /// From this offset on, the log does not have the records that were delivered in that epoch.
        pub valid_end: i64 [0+, tag 10001] = i64::MAX,
        pub state: Option<StateId> [0+, tag 10002],
    }

    pub struct WriteState {
        pub index: i32,
        pub state_epoch: i32,
        pub leader_epoch: i32,
        pub start_offset: i64,
        /// The number of finished records from the start offset on.
        pub finished: i32 [1+] = -1,
        pub batches: Vec<StateBatch>,
        pub state: Option<StateId> [0+, tag 10002],
    }

    pub struct DeleteState {
        pub index: i32,
        pub state: Option<StateId> [0+, tag 10002],
    }

    pub struct SummarizeState {
        pub index: i32,
        /// Not used.
        pub leader_epoch: i32,
        pub state: Option<StateId> [0+, tag 10002],
    }

    /// Consecutive records with the same state.
    #[derive(Copy)]
    pub struct StateBatch {
        pub first_offset: i64,
        pub last_offset: i64,
        /// 0 available, 2 acknowledged, 3 archiving, 4 archived.
        pub state: i8,
        pub deliveries: i16,
    }

    pub struct LoadedState {
        pub index: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        pub state_epoch: i32,
        pub start_offset: i64,
        pub batches: Vec<StateBatch>,
        pub state: Option<StateId> [0+, tag 10002],
    }

    pub struct StateSummary {
        pub index: i32,
        pub error: ErrorCode,
        pub message: Option<String>,
        pub state_epoch: i32,
        /// Of the last leader that has loaded the state; -1 for none.
        pub leader_epoch: i32,
        pub start_offset: i64 = NO_START,
        /// The number of finished records from the start offset on.
        pub finished: i32 [1+] = -1,
        pub state: Option<StateId> [0+, tag 10002],
    }
}

/// Items of partitions, by topic.
pub type ByTopic<T> = Vec<(TopicId, Vec<T>)>;

/// Groups neighbours with the same topic.
pub fn by_topic<T>(items: impl IntoIterator<Item = (TopicId, T)>) -> ByTopic<T> {
    let mut topics: ByTopic<T> = Vec::new();
    for (topic, item) in items {
        match topics.last_mut() {
            Some((last, items)) if *last == topic => items.push(item),
            _ => topics.push((topic, vec![item])),
        }
    }
    topics
}

/// The part of a request for one partition.
pub trait PartitionRequest: Clone + Send + Sync + 'static {
    type Request: Request<Response: ResponseFields + Send> + Send + Sync;
    type Response: Send + 'static;

    fn index(&self) -> i32;
    fn refused(&self, error: ErrorCode) -> Self::Response;
    fn error(response: &Self::Response) -> ErrorCode;
    /// The state that this request may change. If it is `None`, the request may change any state.
    fn state(&mut self) -> &mut Option<StateId>;
    fn state_after(response: &mut Self::Response) -> &mut Option<StateId>;
    fn request(group: Arc<str>, topics: ByTopic<Self>) -> Self::Request;
    fn response(topics: ByTopic<Self::Response>) -> <Self::Request as Request>::Response;
    fn responses(response: <Self::Request as Request>::Response) -> ByTopic<Self::Response>;
}

/// Declares the whole request and the response for each type of partition request.
macro_rules! requests {
    ($($key:literal: $request:ident($partition:ident) -> $response:ident($outcome:ident);)*) => {$(
        message! {
            pub struct $request {
                pub group: Arc<str>,
                pub topics: ByTopic<$partition>,
            }

            pub struct $response {
                pub topics: ByTopic<$outcome>,
                /// Brokers are not throttled.
                pub throttle_time_ms: i32 [none],
            }
        }

        api!($key: $request -> $response);

        impl PartitionRequest for $partition {
            type Request = $request;
            type Response = $outcome;

            fn index(&self) -> i32 {
                self.index
            }

            fn refused(&self, error: ErrorCode) -> $outcome {
                $outcome { index: self.index, error, ..$outcome::default() }
            }

            fn error(response: &$outcome) -> ErrorCode {
                response.error
            }

            fn state(&mut self) -> &mut Option<StateId> {
                &mut self.state
            }

            fn state_after(response: &mut $outcome) -> &mut Option<StateId> {
                &mut response.state
            }

            fn request(group: Arc<str>, topics: ByTopic<Self>) -> $request {
                $request { group, topics }
            }

            fn response(topics: ByTopic<$outcome>) -> $response {
                $response { topics, throttle_time_ms: 0 }
            }

            fn responses(response: $response) -> ByTopic<$outcome> {
                response.topics
            }
        }
    )*};
}

requests! {
    83: InitializeShareGroupState(InitializeState) -> InitializeShareGroupStateResponse(PartitionOutcome);
    84: ReadShareGroupState(ReadState) -> ReadShareGroupStateResponse(LoadedState);
    85: WriteShareGroupState(WriteState) -> WriteShareGroupStateResponse(PartitionOutcome);
    86: DeleteShareGroupState(DeleteState) -> DeleteShareGroupStateResponse(PartitionOutcome);
    87: ReadShareGroupStateSummary(SummarizeState) -> ReadShareGroupStateSummaryResponse(StateSummary);
}
