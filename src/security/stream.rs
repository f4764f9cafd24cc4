//! A TCP connection with or without TLS.

use std::io;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncBufRead as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_util::either::Either;
/// Not encrypted, or encrypted after the handshake.
pub use tokio_util::either::Either::{Left as Plain, Right as Tls};

/// A connection of a client or a server. With TLS, accepted data may stay in memory until it is flushed.
pub type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The TCP connection.
pub fn socket(stream: &Stream) -> &TcpStream {
    match stream {
        Plain(socket) => socket,
        Tls(stream) => stream.get_ref().0,
    }
}

/// Registers the socket with the runtime of this thread instead of its present one. After an error it stays
/// with that one.
pub fn move_to_this_runtime(stream: &mut Stream) -> io::Result<()> {
    let socket = match stream {
        Plain(socket) => socket,
        Tls(stream) => stream.get_mut().0,
    };
    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(())
}

/// Ready when there is data to read, or the connection has ended. Needs no buffer.
pub fn poll_read_ready(stream: &mut Stream, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    match stream {
        Plain(socket) => socket.poll_read_ready(cx),
        Tls(stream) => {
            ready!(Pin::new(stream).poll_fill_buf(cx))?;
            Poll::Ready(Ok(()))
        }
    }
}
