//! Splits the byte stream of a socket into frames.
//!
//! Small frames share one receive buffer, which is freed when it is empty, so that an idle connection uses no
//! memory. Each one is copied into its own allocation, so that a handler that keeps a slice of it (e.g. the
//! topic name of a waiting fetch) does not keep the whole buffer. Large frames are received directly into
//! their own buffer. So record batches are not copied again, and the allocator aligns such buffers to pages,
//! where the kernel copies fastest.

use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Size of a read while frames are small.
const SMALL_READ_BYTES: usize = 64 << 10;

/// Frames of at least this length get their own buffer and are not copied. Smaller ones are, so that a
/// waiting fetch does not hold a whole read.
const LARGE_FRAME_BYTES: usize = 16 << 10;

/// Up to this length a frame may be allocated in one piece. Longer ones from an unknown client grow as their
/// bytes arrive (rule X2).
const TRUSTED_BYTES: usize = 64 << 10;

/// A buffer that is filled to less than one part in this many is replaced by a small one when the connection
/// becomes idle.
const REST_PART: usize = 4;

/// Size of the length prefix.
const PREFIX_BYTES: usize = 4;

/// Size of the length prefix and the API key, which select the memory for the rest of the frame.
const HEAD_BYTES: usize = PREFIX_BYTES + 2;

/// A partially received frame. The buffer contains the received bytes without the length.
#[derive(Debug)]
struct PartialFrame {
    buffer: BytesMut,
    length: usize,
}

/// Reads frames from one socket.
#[derive(Debug)]
pub(super) struct FrameReader {
    /// Received bytes that are not split yet: frames, and perhaps a part of one, each with its length.
    arrived: BytesMut,
    large: Option<PartialFrame>,
    /// The last frame was large, so the next one probably is too: only its head is read first, and its body
    /// gets an aligned buffer.
    expects_large: bool,
    /// Length of the longest frame received from this peer, at least [`TRUSTED_BYTES`].
    trusted_bytes: usize,
}

impl FrameReader {
    pub(super) fn new() -> Self {
        Self { arrived: BytesMut::new(), large: None, expects_large: false, trusted_bytes: TRUSTED_BYTES }
    }

    /// The length prefix of the next frame, if it has arrived.
    pub(super) fn prefix(&self) -> Option<[u8; PREFIX_BYTES]> {
        if self.large.is_some() {
            return None;
        }
        self.arrived.first_chunk().copied()
    }

    /// Number of received bytes of the next frame, whose prefix is `length`.
    pub(super) fn arrived(&self, length: usize) -> usize {
        let arrived = match &self.large {
            Some(large) => large.buffer.len(),
            None => self.arrived.len().saturating_sub(PREFIX_BYTES),
        };
        arrived.min(length)
    }

    /// The API key of the next frame, if it has arrived. That is always so if the frame has more than its
    /// head.
    pub(super) fn api_key(&self) -> Option<i16> {
        let frame = match &self.large {
            Some(large) => &large.buffer,
            None => self.arrived.get(PREFIX_BYTES..)?,
        };
        frame.first_chunk().map(|key| i16::from_be_bytes(*key))
    }

    /// The number of received bytes and the length of the long frame being received.
    pub(super) fn large(&self) -> Option<(usize, usize)> {
        self.large.as_ref().map(|large| (large.buffer.len(), large.length))
    }

    /// Takes the next frame, whose prefix is `length`, if it is complete. Use the same length until it is
    /// returned.
    pub(super) fn take(&mut self, length: usize) -> Option<Bytes> {
        if let Some(large) = &self.large {
            if large.buffer.len() < large.length {
                return None;
            }
            self.trusted_bytes = self.trusted_bytes.max(large.length);
            self.expects_large = true;
            return self.large.take().map(|large| large.buffer.freeze());
        }

        if self.arrived.len() >= PREFIX_BYTES + length {
            self.arrived.advance(PREFIX_BYTES);
            self.expects_large = length >= LARGE_FRAME_BYTES;
            if self.expects_large {
                return Some(self.arrived.split_to(length).freeze());
            }
            let frame = self.arrived.get(..length).map(Bytes::copy_from_slice);
            self.arrived.advance(length);
            return frame;
        }

        if length >= LARGE_FRAME_BYTES && self.arrived.len() >= HEAD_BYTES {
            self.arrived.advance(PREFIX_BYTES);
            // The frame may now wait for memory, so its buffer has only what has arrived.
            let buffer = BytesMut::from(self.arrived.as_ref());
            self.arrived = BytesMut::new();
            self.large = Some(PartialFrame { buffer, length });
        }
        None
    }

    /// Whether the peer has sent a frame of `length` before, and so will probably send all of this one.
    pub(super) const fn trusts(&self, length: usize) -> bool {
        length <= self.trusted_bytes
    }

    /// Gives the long frame a buffer for all its bytes, so that it is not copied while it grows. Call this
    /// only when the budget covers the whole frame.
    pub(super) fn allocate_whole(&mut self) {
        if let Some(PartialFrame { buffer, length }) = &mut self.large
            && buffer.capacity() < *length
        {
            let mut whole = BytesMut::with_capacity(*length);
            whole.extend_from_slice(buffer);
            *buffer = whole;
        }
    }

    /// Receives available data, up to a suitable buffer size, and of a long frame up to `bytes_max`. 0 bytes:
    /// the peer has closed its sending side.
    pub(super) fn poll_receive<S: AsyncRead + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut S,
        bytes_max: usize,
    ) -> Poll<io::Result<usize>> {
        if let Some(PartialFrame { buffer, length }) = &mut self.large {
            let missing = length.saturating_sub(buffer.len());
            if buffer.len() == buffer.capacity() {
                buffer.reserve(missing.min(buffer.len().max(TRUSTED_BYTES)));
            }
            return poll_read(cx, stream, buffer, missing.min(bytes_max));
        }

        if self.expects_large && self.arrived.len() < HEAD_BYTES {
            let missing = HEAD_BYTES - self.arrived.len();
            self.arrived.reserve(missing);
            return poll_read(cx, stream, &mut self.arrived, missing);
        }

        if self.arrived.capacity() - self.arrived.len() < SMALL_READ_BYTES / 4 {
            self.arrived.reserve(SMALL_READ_BYTES);
        }
        poll_read(cx, stream, &mut self.arrived, SMALL_READ_BYTES)
    }

    /// Whether [`FrameReader::poll_receive`] would have to allocate. Check first that the socket has data.
    pub(super) fn holds_nothing(&self) -> bool {
        self.large.is_none() && self.arrived.capacity() == 0
    }

    /// Releases unused memory at the end of a poll.
    pub(super) fn release_unused_memory(&mut self) {
        if self.arrived.is_empty() {
            self.arrived = BytesMut::new();
        } else if self.arrived.len() <= self.arrived.capacity() / REST_PART {
            self.arrived = BytesMut::from(self.arrived.as_ref());
        }
    }
}

fn poll_read<S: AsyncRead + Unpin>(
    cx: &mut Context<'_>,
    stream: &mut S,
    buffer: &mut BytesMut,
    bytes_max: usize,
) -> Poll<io::Result<usize>> {
    let mut room = buffer.limit(bytes_max);
    let read = pin!(stream.read_buf(&mut room)).poll(cx);
    Poll::Ready(ready!(read))
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use proptest::prelude::*;
    use tokio::io::ReadBuf;

    use super::*;

    /// Returns its bytes in pieces of the given sizes, then `Pending`.
    struct Pieces {
        bytes: Vec<u8>,
        sizes: Vec<usize>,
    }

    impl AsyncRead for Pieces {
        fn poll_read(
            mut self: std::pin::Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            let size = self.sizes.pop().unwrap_or(1 << 20).min(buffer.remaining()).min(self.bytes.len());
            if self.bytes.is_empty() {
                return Poll::Pending;
            }
            let rest = self.bytes.split_off(size.max(1));
            buffer.put_slice(&self.bytes);
            self.bytes = rest;
            Poll::Ready(Ok(()))
        }
    }

    fn cut(frames: &[Vec<u8>], sizes: Vec<usize>) -> Vec<Bytes> {
        let mut bytes = Vec::new();
        for frame in frames {
            bytes.extend_from_slice(&u32::try_from(frame.len()).unwrap().to_be_bytes());
            bytes.extend_from_slice(frame);
        }
        let mut stream = Pieces { bytes, sizes };
        let mut reader = FrameReader::new();
        let mut cx = Context::from_waker(Waker::noop());
        let mut out = Vec::new();
        let mut length = None;
        loop {
            loop {
                if length.is_none() {
                    length = reader.prefix().map(|prefix| u32::from_be_bytes(prefix) as usize);
                }
                let Some(frame) = length.and_then(|length| reader.take(length)) else { break };
                out.push(frame);
                length = None;
            }
            if out.len() % 3 == 2 {
                reader.release_unused_memory();
            }
            if reader.poll_receive(&mut cx, &mut stream, usize::MAX).is_pending() {
                assert!(reader.large.is_none() && reader.arrived.is_empty());
                return out;
            }
        }
    }

    proptest! {
        #![proptest_config(support::property(64))]

        #[test]
        fn frames_are_restored_for_any_split_of_the_stream(
            lengths in prop::collection::vec(
                prop_oneof![8usize..300, 16_000usize..17_000, 60_000usize..200_000],
                1..12,
            ),
            sizes in prop::collection::vec(prop_oneof![1usize..8, 1usize..70_000], 0..60),
        ) {
            let frames: Vec<Vec<u8>> = lengths
                .iter()
                .enumerate()
                .map(|(n, length)| vec![u8::try_from(n).unwrap(); *length])
                .collect();
            let out = cut(&frames, sizes);
            prop_assert_eq!(out.len(), frames.len());
            for (out, frame) in out.iter().zip(&frames) {
                prop_assert_eq!(&out[..], &frame[..]);
            }
        }
    }

    #[test]
    fn allocated_memory_is_bounded_by_received_bytes() {
        let mut reader = FrameReader::new();
        let length = 100 << 20;
        reader.arrived.extend_from_slice(&u32::try_from(length).unwrap().to_be_bytes());
        reader.arrived.extend_from_slice(&[0; 2]);
        assert!(reader.take(length).is_none());
        assert!(reader.large.as_ref().unwrap().buffer.capacity() <= TRUSTED_BYTES);
        let mut stream = Pieces { bytes: vec![7; 5 << 20], sizes: vec![] };
        let mut cx = Context::from_waker(Waker::noop());
        while reader.poll_receive(&mut cx, &mut stream, usize::MAX).is_ready() {
            let buffer = &reader.large.as_ref().unwrap().buffer;
            assert!(buffer.capacity() <= (2 * buffer.len()).max(TRUSTED_BYTES));
        }
        assert_eq!(reader.large.as_ref().unwrap().buffer.len(), 2 + (5 << 20));
    }

    #[test]
    fn frame_of_a_trusted_length_allocates_nothing_before_the_budget_covers_it() {
        let length = 10 << 20;
        let mut reader = FrameReader { trusted_bytes: length, ..FrameReader::new() };
        reader.arrived.extend_from_slice(&u32::try_from(length).unwrap().to_be_bytes());
        reader.arrived.extend_from_slice(&[0; 2]);

        assert!(reader.take(length).is_none());
        assert!(reader.large.as_ref().unwrap().buffer.capacity() < 100);

        reader.allocate_whole();
        assert_eq!(reader.large.as_ref().unwrap().buffer.capacity(), length);
    }

    #[test]
    fn idle_reader_holds_no_memory() {
        let mut reader = FrameReader::new();
        let mut stream = Pieces { bytes: [&[0, 0, 0, 8][..], &[1; 8]].concat(), sizes: vec![] };
        let mut cx = Context::from_waker(Waker::noop());
        assert!(reader.holds_nothing());
        assert!(reader.poll_receive(&mut cx, &mut stream, usize::MAX).is_ready());
        assert!(reader.take(8).is_some());
        reader.release_unused_memory();
        assert!(reader.holds_nothing());
    }
}
