//! The interface between the logic of a coordinator and the runtime.

use bytes::Bytes;
use ketcd_base::types::{LeaderEpoch, Millis, Moment, Producer, ProducerId};
use ketcd_metadata::image::ClusterImage;
use ketcd_protocol::codec::reader::DecodeError;
use ketcd_protocol::records::marker::EndMarker;

use super::timers::Timers;

/// The logic of a coordinator, and its state for one partition of the internal topic.
///
/// It has no I/O, no clock and no randomness. A step changes the state immediately. Its records are appended
/// to the partition, and its responses are sent when they are committed. A replay of all records on an empty
/// shard must give the same state, except for waiting requests and deadlines.
pub trait Shard: Default + Send + 'static {
    /// A record of the internal topic.
    type Record: LogRecord;
    /// A request, or the result of a task.
    type Command: Send + 'static;
    /// The response to a request.
    type Response: Send + 'static;
    /// The purpose of a deadline.
    type Timer: Ord + Clone + Send + 'static;
    /// Work outside of the shard that may start when the records of its step are committed, for example
    /// requests to other brokers. Its result is a command. [`!`] if there is none.
    type Task: Send + 'static;
    /// The part of the configuration that the logic needs.
    type Settings: Send + Sync + 'static;

    /// Whether the command may need new records. While too few replicas are in sync, it is refused.
    fn needs_records(command: &Self::Command) -> bool;

    /// Applies one record of the log, oldest first. `transaction` is set if the record only counts once this
    /// producer's transaction is committed.
    fn replay(&mut self, record: Self::Record, transaction: Option<Producer>);

    /// Applies a marker of the log: the end of a transaction in this partition.
    fn replay_marker(&mut self, producer: ProducerId, marker: EndMarker);

    /// Called once, after the replay and before any other step. Must not write records: too few replicas may
    /// be in sync. The first [`Shard::image_changed`] follows.
    fn loaded(&mut self, context: &mut Context<'_, Self>);

    /// Handles a command. The response to `ticket` may be given in this step or in a later one.
    fn step(&mut self, context: &mut Context<'_, Self>, ticket: Ticket, command: Self::Command);

    /// Handles a deadline that has expired. It is no longer in [`Context::timers`].
    fn on_timer(&mut self, context: &mut Context<'_, Self>, timer: Self::Timer);

    /// Called when topics or brokers have changed.
    fn image_changed(&mut self, context: &mut Context<'_, Self>);

    /// Handles every expired deadline.
    fn tick(&mut self, context: &mut Context<'_, Self>) {
        while let Some(timer) = context.timers.pop_due(context.now.moment) {
            self.on_timer(context, timer);
        }
    }
}

/// A record of an internal topic.
pub trait LogRecord: Sized {
    /// Key and value for the log. A missing value is a tombstone.
    fn encode(&self) -> (Bytes, Option<Bytes>);

    /// Decodes a record of the log. `None` means skip: its kind or version is unknown to this broker.
    ///
    /// Errors: the bytes do not match the kind and version.
    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, DecodeError>;
}

/// Identifies a request that waits for its response. The runtime keeps the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The time of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    /// Wall clock: for timestamps in records. May jump.
    pub wall_ms: Millis,
    /// The monotonic clock, for sessions and deadlines.
    pub moment: Moment,
    /// How much earlier than `wall_ms` it may be, while the clocks of the brokers differ or have jumped.
    pub uncertainty_ms: Millis,
}

impl Now {
    /// The time by which offsets and transactional ids expire (rule S15).
    pub const fn earliest_ms(self) -> Millis {
        self.wall_ms.saturating_sub(self.uncertainty_ms)
    }
}

/// What a step does to a transaction in the partition of the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionPart {
    /// The records of the step count once this producer's transaction is committed.
    Records(Producer),
    /// The step has no records, and ends this producer's transaction.
    Marker(Producer, EndMarker),
}

/// The output of a step.
pub struct CoordinatorResult<S: Shard> {
    /// To be appended in this order, atomically. A replay of these and all earlier records on an empty shard
    /// gives the state after the step.
    pub records: Vec<S::Record>,
    /// `None`: the records count immediately.
    pub transaction: Option<TransactionPart>,
    /// May be sent when the records of this step, and of all steps before, are below the high watermark.
    pub responses: Vec<(Ticket, S::Response)>,
    /// May start at the same time as the responses are sent.
    pub tasks: Vec<S::Task>,
}

impl<S: Shard> Default for CoordinatorResult<S> {
    fn default() -> Self {
        Self { records: Vec::new(), transaction: None, responses: Vec::new(), tasks: Vec::new() }
    }
}

/// The input of a step beside its command, and its output.
pub struct Context<'a, S: Shard> {
    /// Time of the step.
    pub now: Now,
    /// The epoch in which this broker leads the partition of the shard.
    pub epoch: LeaderEpoch,
    /// Differs for each load of the shard, on any broker. So a number that is only counted in memory is
    /// unique together with this id.
    pub load_id: i64,
    /// The largest batch that the log accepts: a record must fit into it.
    pub batch_bytes_max: usize,
    /// The coordinator's configuration.
    pub settings: &'a S::Settings,
    /// The cluster: topics, partitions, racks, dynamic configurations.
    pub image: &'a ClusterImage,
    /// The deadlines of the shard.
    pub timers: &'a mut Timers<S::Timer>,
    /// The output so far.
    pub result: &'a mut CoordinatorResult<S>,
}

impl<S: Shard> Context<'_, S> {
    /// Adds `record` to the output.
    pub fn write(&mut self, record: S::Record) {
        self.result.records.push(record);
    }

    pub fn respond(&mut self, ticket: Ticket, response: S::Response) {
        self.result.responses.push((ticket, response));
    }
}

/// Links a request struct to its command and its response. The macro `ask!` implements it.
pub trait IntoCommand<S: Shard>: 'static {
    type Response;

    /// Wraps the request in its command.
    fn into_command(self) -> S::Command;

    /// Extracts the response; `None` if it belongs to another command.
    fn from_response(response: S::Response) -> Option<Self::Response>;
}

/// Implements [`IntoCommand`] for the requests of a shard. The enums `Command` and `Response` must be in
/// scope and have the same variant for a request. The variant of `Command` contains the request, or the field
/// that is named.
macro_rules! ask {
    ($shard:ty: $($request:ty => $variant:ident $(. $field:tt)? -> $response:ty;)*) => {$(
        impl $crate::runtime::IntoCommand<$shard> for $request {
            type Response = $response;

            fn into_command(self) -> Command {
                Command::$variant(self $(. $field)?)
            }

            fn from_response(response: Response) -> Option<$response> {
                match response {
                    Response::$variant(response) => Some(response),
                    _ => None,
                }
            }
        }
    )*};
}

pub(crate) use ask;
