//! Builds a response that can be a hundred times as large as its request.
//!
//! DescribeConfigs and CreateTopics return about forty settings for each topic. As structs of the codec, the
//! settings of 100,000 topics would take a gigabyte. So each element of the list is encoded as soon as it is
//! known, and the reservation of the request grows with the list.

use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;
use ketcd_base::telemetry::metrics;
use ketcd_broker::requests::elements::let_others_run;
use ketcd_protocol::apis;
use ketcd_protocol::codec::message::FRAME_BYTES;
use ketcd_protocol::codec::writer::Writer;
use ketcd_protocol::error::ErrorCode;

use super::endpoint::{RequestContext, unencodable};
use super::quotas;
use super::reply::{CloseReason, Response};

/// The list is kept in pieces of about this size, because one buffer would be copied whenever it grows. A
/// list of one piece never waits for memory.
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
}

impl LongList {
    pub fn new(api_key: i16) -> Self {
        Self { api_key, length: 0, pieces: Vec::new(), pieces_bytes: 0, last_piece: BytesMut::new() }
    }

    /// Whether the list has the largest size that the broker's memory allows. Further elements must then
    /// contain only an error.
    pub fn is_full(&self, context: &RequestContext) -> bool {
        let bytes_max = context.memory.response_bytes_max(&context.broker.request_memory);
        self.pieces_bytes >= bytes_max.min(RESPONSE_BYTES_MAX)
    }

    /// Appends an element whose error code is `error_code`. This may wait for memory.
    pub async fn push(
        &mut self,
        context: &RequestContext,
        element: impl Encodable,
        error_code: i16,
    ) -> Result<(), CloseReason> {
        // The reservation grows before the first element of a piece, so that a response with one large
        // element never waits. The reports of `ketcd` are such responses.
        if self.last_piece.is_empty() && self.pieces_bytes > 0 {
            context.memory.grow_to(&context.broker.request_memory, self.pieces_bytes).await;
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
        Response { chunks: writer.finish_frame(), pause, ..Response::default() }
    }
}
