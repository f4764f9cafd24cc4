//! The two halves of a connection, which send and receive whole frames.

use std::fmt;
use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::time::Instant;

use super::ClientError;

/// Maximum size of the first response in bytes. A larger size means that the server does not use the Kafka
/// protocol.
const FIRST_RESPONSE_BYTES_MAX: usize = 128 << 20;
/// Later responses have only the limit of the protocol: a follower must be able to fetch every batch that its
/// leader has accepted.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// Maximum number of bytes read beyond the current frame, so that one system call can read several small
/// responses.
const READ_AHEAD_BYTES: usize = 16 << 10;

/// The stream that carries the frames: a socket, or the handlers of a broker in this process.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

impl fmt::Debug for dyn Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

/// The receiving half of a connection.
#[derive(Debug)]
pub struct ResponseReader {
    socket: ReadHalf<Box<dyn Transport>>,
    buffer: BytesMut,
    /// The limit for the next response.
    bytes_max: usize,
    /// When a part of a response arrived last. A response that arrives whole costs no reading of the clock.
    pub(super) part_received_at: Option<Instant>,
    address: Arc<str>,
}

impl ResponseReader {
    pub(super) fn new(socket: ReadHalf<Box<dyn Transport>>, address: Arc<str>) -> Self {
        Self {
            socket,
            buffer: BytesMut::new(),
            bytes_max: FIRST_RESPONSE_BYTES_MAX,
            part_received_at: None,
            address,
        }
    }

    /// The next response, without its length. Cancel-safe: data that was read stays buffered.
    pub async fn recv(&mut self) -> Result<Bytes, ClientError> {
        let during = "before it responded";
        let buffered = self.buffer.len();
        loop {
            if let Some(frame) = self.take_frame()? {
                return Ok(frame);
            }
            if self.buffer.len() > buffered {
                self.part_received_at = Some(tokio::time::Instant::now());
            }
            let read = self.socket.read_buf(&mut self.buffer).await;
            if read.map_err(|e| ClientError::io(&self.address, e, during))? == 0 {
                return Err(ClientError::Closed { address: Arc::clone(&self.address), during });
            }
        }
    }

    /// See [`super::BrokerConn::closed`].
    pub(super) async fn closed(&mut self) -> ClientError {
        let during = "while no request was pending";
        loop {
            self.buffer.clear();
            match self.socket.read_buf(&mut self.buffer).await {
                Ok(0) => return ClientError::Closed { address: Arc::clone(&self.address), during },
                Ok(_) => {}
                Err(error) => return ClientError::io(&self.address, error, during),
            }
        }
    }

    fn take_frame(&mut self) -> Result<Option<Bytes>, ClientError> {
        let Some(prefix) = self.buffer.get(..4) else {
            self.buffer.reserve(READ_AHEAD_BYTES);
            return Ok(None);
        };
        let size = usize::try_from((&mut &*prefix).get_u32()).unwrap_or(usize::MAX);
        if size > self.bytes_max {
            let address = Arc::clone(&self.address);
            return Err(match prefix {
                [0x15 | 0x16, 0x03, ..] => ClientError::LooksLikeTls { address },
                b"HTTP" => ClientError::LooksLikeHttp { address },
                _ => ClientError::FrameTooLarge { address, size },
            });
        }
        let missing = (size + 4).saturating_sub(self.buffer.len());
        if missing > 0 {
            self.buffer.reserve(missing.max(READ_AHEAD_BYTES));
            return Ok(None);
        }
        self.bytes_max = RESPONSE_BYTES_MAX;
        self.buffer.advance(4);
        Ok(Some(self.buffer.split_to(size).freeze()))
    }
}

/// The sending half of a connection.
#[derive(Debug)]
pub struct RequestWriter {
    socket: WriteHalf<Box<dyn Transport>>,
    address: Arc<str>,
}

impl RequestWriter {
    pub(super) const fn new(socket: WriteHalf<Box<dyn Transport>>, address: Arc<str>) -> Self {
        Self { socket, address }
    }

    /// Sends a whole frame, length included.
    pub async fn send(&mut self, frame: &[u8]) -> Result<(), ClientError> {
        let sent = async {
            self.socket.write_all(frame).await?;
            self.socket.flush().await
        };
        sent.await.map_err(|e| ClientError::io(&self.address, e, "while a request was sent"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn response_above_128_mib_is_received_once_the_server_has_answered() {
        let (client, mut server) = tokio::io::duplex(1 << 20);
        let (socket, _) = tokio::io::split(Box::new(client) as Box<dyn Transport>);
        let mut reader = ResponseReader::new(socket, "leader".into());
        let sizes = [4, FIRST_RESPONSE_BYTES_MAX + 1];
        tokio::spawn(async move {
            for size in sizes {
                server.write_u32(size.try_into().unwrap()).await.unwrap();
                server.write_all(&vec![0; size]).await.unwrap();
            }
        });
        for size in sizes {
            assert_eq!(reader.recv().await.unwrap().len(), size);
        }
    }
}
