//! Raw sockets and frames.

use bytes::{BufMut, Bytes, BytesMut};
use harness::in_time;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The broker's reaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// A response frame, without its length.
    Answered(Bytes),
    /// The broker closed the connection.
    Closed,
}

impl Outcome {
    pub fn answer(self) -> Bytes {
        match self {
            Self::Answered(frame) => frame,
            Self::Closed => panic!("the connection was closed"),
        }
    }
}

pub async fn open(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).await.expect("the broker accepts connections");
    socket.set_nodelay(true).unwrap();
    socket
}

/// Sends `bytes` unchanged and returns the reaction. If the broker closes the connection during the write,
/// the outcome is `Closed`.
pub async fn exchange(socket: &mut TcpStream, bytes: &[u8]) -> Outcome {
    match in_time(socket.write_all(bytes)).await {
        Ok(()) => receive(socket).await,
        Err(_) => Outcome::Closed,
    }
}

/// The next frame, or the end of the connection.
pub async fn receive(socket: &mut TcpStream) -> Outcome {
    let read = async {
        let length = socket.read_u32().await?;
        assert!(length < 100 << 20, "an answer of {length} bytes");
        let mut frame = vec![0; length as usize];
        socket.read_exact(&mut frame).await?;
        std::io::Result::Ok(frame)
    };
    match in_time(read).await {
        Ok(frame) => Outcome::Answered(frame.into()),
        Err(_) => Outcome::Closed,
    }
}

/// A frame: its length, then its bytes.
pub fn framed(bytes: &[u8]) -> Bytes {
    let mut frame = BytesMut::with_capacity(4 + bytes.len());
    frame.put_u32(bytes.len() as u32);
    frame.put_slice(bytes);
    frame.freeze()
}

/// A request frame with a header of version 1 (not flexible).
pub fn request(key: i16, version: i16, correlation_id: i32, body: &[u8]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(key);
    bytes.put_i16(version);
    bytes.put_i32(correlation_id);
    bytes.put_i16(3);
    bytes.put_slice(b"raw");
    bytes.put_slice(body);
    framed(&bytes)
}
