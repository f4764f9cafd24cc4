//! Builds a response that can be a hundred times as large as its request.
//!
//! DescribeConfigs and CreateTopics return about forty settings for each topic. As structs of the codec, the
//! settings of 100,000 topics would take a gigabyte. So each element of the list is encoded as soon as it is
//! known, and only one request at a time may build a response that is larger than its reservation.

use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;
use ketcd_base::telemetry::metrics;
use ketcd_base::types::memory::MemoryPool;
use ketcd_broker::requests::elements::let_others_run;
use ketcd_broker::requests::memory::ReservedMemory;
use ketcd_protocol::apis;
use ketcd_protocol::codec::message::FRAME_BYTES;
use ketcd_protocol::codec::writer::Writer;
use ketcd_protocol::error::ErrorCode;

use super::endpoint::{RequestContext, unencodable};
use super::quotas;
use super::reply::{CloseReason, Response};

/// The list is kept in pieces of about this size, because one buffer would be copied whenever it grows. A
/// list of one piece needs no turn.
const PIECE_BYTES: usize = 256 << 10;

/// The length of a frame is an `i32`.
const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// The body of a response that consists of the throttle time and one list.
pub struct LongList {
    api_key: i16,
    length: usize,
    pieces: Vec<Bytes>,
    /// The size of `pieces`.
    pieces_bytes: usize,
    last_piece: BytesMut,
    turn: Option<ReservedMemory>,
}

impl LongList {
    pub fn new(api_key: i16) -> Self {
        Self {
            api_key,
            length: 0,
            pieces: Vec::new(),
            pieces_bytes: 0,
            last_piece: BytesMut::new(),
            turn: None,
        }
    }

    /// Whether the list has the largest size that the broker's memory allows. Further elements must then
    /// contain only an error.
    pub fn is_full(&self, context: &RequestContext) -> bool {
        let memory_bytes = context.broker.broker_config().memory_limit_bytes;
        self.pieces_bytes >= MemoryPool::LargestResponse.of(memory_bytes).min(RESPONSE_BYTES_MAX)
    }

    /// Appends an element whose error code is `error_code`. This waits if the list needs the turn.
    pub async fn push(
        &mut self,
        context: &RequestContext,
        element: impl Encodable,
        error_code: i16,
    ) -> Result<(), CloseReason> {
        // The turn is taken before the next element, so that a response with one large element never waits.
        // Brokers send each other their reports that way.
        if self.pieces_bytes > context.memory.bytes && self.turn.is_none() {
            self.turn = Some(context.broker.request_memory.turn_for_large_response().await);
        }

        let encoded = element.encode(&mut self.last_piece, context.version);
        encoded.map_err(|cause| unencodable(self.api_key, context, cause))?;
        self.length += 1;
        if error_code != ErrorCode::None.code() {
            metrics::request_error(self.api_key, error_code);
        }

        if self.last_piece.len() >= PIECE_BYTES {
            self.begin_piece();
        }
        let_others_run().await;
        Ok(())
    }

    fn begin_piece(&mut self) {
        // The copy has no spare capacity, and the buffer is used again.
        self.pieces.push(Bytes::copy_from_slice(&self.last_piece));
        self.pieces_bytes += self.last_piece.len();
        self.last_piece.clear();
    }

    /// Returns the whole response. The client must wait for `pause` before its next request.
    pub fn finish(mut self, context: &RequestContext, pause: Duration) -> Response {
        let is_flexible = apis::is_flexible(self.api_key, context.version);
        if is_flexible {
            // The response has no tagged fields.
            self.last_piece.put_u8(0);
        }
        self.pieces.push(self.last_piece.freeze());

        let mut writer = Writer::new(FRAME_BYTES, context.version, is_flexible);
        writer.begin_response(self.api_key, context.correlation_id);
        writer.buffer.put_i32(quotas::millis(pause));
        writer.length(Some(self.length));
        writer.pieces(&self.pieces);
        let mut response = Response { chunks: writer.finish_frame(), pause, ..Response::default() };

        // The next large response is built when this one is sent, unless the budget has room for this one.
        if let Some(turn) = self.turn {
            response.exempt_bytes = response.size_bytes();
            let memory = context.broker.request_memory.try_reserve_for_response(response.exempt_bytes);
            response.keep_until_sent(memory.unwrap_or(turn));
        }
        response
    }
}
