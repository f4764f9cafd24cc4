//! A transparent TCP proxy in the router, like the sidecar of a pod. While it stalls, the kernel still
//! accepts connections and acknowledges bytes.

use std::io;
use std::net::SocketAddr;

use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch::Receiver;

/// Listens at the address of `server` for the connections that come in on one device of the router.
pub(super) fn listen(device: &str, server: SocketAddr) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    SockRef::from(&socket).set_ip_transparent_v4(true)?;
    socket.bind_device(Some(device.as_bytes()))?;
    socket.bind(server)?;
    socket.listen(1024)
}

pub(super) async fn serve(listener: TcpListener, is_stalled: Receiver<bool>) {
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(forward(client, is_stalled.clone()));
    }
}

async fn forward(mut client: TcpStream, mut is_stalled: Receiver<bool>) -> io::Result<()> {
    until_forwarding(&mut is_stalled).await?;
    let mut server = TcpStream::connect(client.local_addr()?).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let requests = copy(from_client, to_server, is_stalled.clone());
    let responses = copy(from_server, to_client, is_stalled);
    tokio::try_join!(requests, responses).map(drop)
}

async fn copy(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut is_stalled: Receiver<bool>,
) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let read = from.read(&mut buffer).await;
        // The end of a connection is held back too.
        until_forwarding(&mut is_stalled).await?;
        match read? {
            0 => return to.shutdown().await,
            length => to.write_all(&buffer[..length]).await?,
        }
    }
}

async fn until_forwarding(is_stalled: &mut Receiver<bool>) -> io::Result<()> {
    is_stalled.wait_for(|is_stalled| !is_stalled).await.map(drop).map_err(io::Error::other)
}
