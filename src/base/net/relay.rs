//! Hands an open connection to a library that only takes addresses.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::TcpListener;

const FIRST_BYTES_MAX: u32 = 1024;

/// A port on the loopback interface that accepts one connection.
#[derive(Debug)]
pub struct Relay(TcpListener);

impl Relay {
    pub async fn bind() -> io::Result<Self> {
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map(Self)
    }

    pub fn address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Copies between that connection and `remote` until they end. Other users of the machine could connect
    /// first, so the first message, which begins with its length, must have `secret` at `position` after
    /// that.
    ///
    /// Later messages wait for its response: ZooKeeper's server for TLS would answer a login before the
    /// request for the session.
    pub async fn run(
        self,
        mut remote: impl AsyncRead + AsyncWrite + Unpin,
        secret: &[u8],
        position: usize,
    ) -> io::Result<()> {
        let (mut local, _) = self.0.accept().await?;
        drop(self);
        local.set_nodelay(true)?;

        let length = local.read_u32().await?;
        let mut first = vec![0; length.min(FIRST_BYTES_MAX) as usize];
        local.read_exact(&mut first).await?;
        if !first.get(position..).is_some_and(|rest| rest.starts_with(secret)) {
            return Err(io::Error::other("another program has connected to the relay"));
        }

        remote.write_all(&[&length.to_be_bytes(), first.as_slice()].concat()).await?;
        remote.flush().await?;
        local.write_u8(remote.read_u8().await?).await?;
        copy_bidirectional(&mut local, &mut remote).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn only_a_connection_with_the_secret_is_relayed() {
        for (sent, relayed) in
            [("\0\0\0\x08..secret..", "\0\0\0\x08..secret.."), ("\0\0\0\x08..guess...", "")]
        {
            let relay = Relay::bind().await.unwrap();
            let mut local = TcpStream::connect(relay.address().unwrap()).await.unwrap();
            local.write_all(sent.as_bytes()).await.unwrap();
            local.shutdown().await.unwrap();
            let (remote, mut server) = tokio::io::duplex(64);
            server.write_all(b"response").await.unwrap();
            server.shutdown().await.unwrap();

            assert_eq!(relay.run(remote, b"secret", 2).await.is_err(), relayed.is_empty());
            let mut received = String::new();
            server.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, relayed);
        }
    }
}
