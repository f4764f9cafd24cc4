//! A TCP proxy to the server that delays or holds what it forwards while connections stay open, or drops the
//! responses of single streams.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use harness::pause;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// The proxy takes a request with this text for a login.
pub const PASSWORD: &str = "password-of-the-test";
/// The most that passes [`Fault::LargeLost`] in one piece.
const SMALL_BYTES: usize = 1_400;

/// What happens to the bytes of one direction.
#[derive(Debug, Clone, Copy, Default)]
pub enum Fault {
    #[default]
    None,
    Cut,
    Delay(Duration),
    LoginDelay(Duration),
    /// As in TCP, all later bytes of the connection wait behind the lost ones.
    LargeLost,
    /// A stream of responses delivers nothing from this text on. Its connection stays usable.
    StreamStopsAt(&'static str),
}

impl Fault {
    fn delay(self, bytes: &[u8]) -> Option<Duration> {
        match self {
            Self::Delay(delay) => Some(delay),
            Self::LoginDelay(delay) if contains(bytes, PASSWORD) => Some(delay),
            _ => None,
        }
    }

    fn holds(self, bytes: &[u8]) -> bool {
        match self {
            Self::Cut => true,
            Self::LargeLost => bytes.len() > SMALL_BYTES,
            _ => false,
        }
    }
}

pub struct Proxy {
    address: SocketAddr,
    link: Arc<Link>,
    connections: Arc<Mutex<JoinSet<()>>>,
}

/// What all connections share.
#[derive(Default)]
struct Link {
    requests: watch::Sender<Fault>,
    responses: watch::Sender<Fault>,
    silence: watch::Sender<()>,
    logins: AtomicUsize,
}

struct Piece {
    bytes: Vec<u8>,
    received: Instant,
}

impl Proxy {
    /// Starts a proxy to a loopback port.
    pub async fn to(port: u16) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let proxy = Self { address, link: Arc::default(), connections: Arc::default() };

        let link = Arc::clone(&proxy.link);
        let accepted = Arc::clone(&proxy.connections);
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                accepted.lock().spawn(Arc::clone(&link).carry(near, port));
            }
        });
        proxy
    }

    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn set_requests(&self, fault: Fault) {
        self.link.requests.send_replace(fault);
    }

    pub fn set_responses(&self, fault: Fault) {
        self.link.responses.send_replace(fault);
    }

    /// Stops forwarding in both directions.
    pub fn cut(&self) {
        self.set_requests(Fault::Cut);
        self.set_responses(Fault::Cut);
    }

    /// Drops all further answers on the HTTP/2 streams that are open now, such as watches. Their connections
    /// stay usable.
    pub fn silence_open_streams(&self) {
        self.link.silence.send_replace(());
    }

    /// Closes the open connections. The bytes that wait in them are lost.
    pub fn close_connections(&self) {
        self.connections.lock().abort_all();
    }

    /// Forwards again, including the bytes that waited.
    pub fn heal(&self) {
        self.set_requests(Fault::None);
        self.set_responses(Fault::None);
    }

    /// The number of logins with [`PASSWORD`] so far.
    pub fn logins(&self) -> usize {
        self.link.logins.load(Ordering::Relaxed)
    }
}

impl Link {
    async fn carry(self: Arc<Self>, near: TcpStream, port: u16) {
        let Ok(far) = TcpStream::connect(("127.0.0.1", port)).await else { return };
        near.set_nodelay(true).unwrap();
        far.set_nodelay(true).unwrap();

        let (near_read, near_write) = near.into_split();
        let (far_read, far_write) = far.into_split();
        let (requests, queued_requests) = mpsc::unbounded_channel();
        let (responses, queued_responses) = mpsc::unbounded_channel();
        tokio::join!(
            self.read_requests(near_read, requests),
            forward(queued_requests, far_write, self.requests.subscribe()),
            self.read_frames(far_read, responses),
            forward(queued_responses, near_write, self.responses.subscribe()),
        );
    }

    async fn read_requests(&self, mut from: OwnedReadHalf, queue: mpsc::UnboundedSender<Piece>) {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            let bytes = buffer[..read].to_vec();
            if contains(&bytes, PASSWORD) {
                self.logins.fetch_add(1, Ordering::Relaxed);
            }
            if queue.send(Piece { bytes, received: Instant::now() }).is_err() {
                return;
            }
        }
    }

    /// Reads the HTTP/2 frames of the server, and drops the data of silent streams.
    async fn read_frames(&self, mut from: OwnedReadHalf, queue: mpsc::UnboundedSender<Piece>) {
        const DATA: u8 = 0;
        let mut silence = self.silence.subscribe();
        let mut silent = BTreeSet::new();
        let mut newest_stream = 0;
        let mut head = [0; 9];
        while from.read_exact(&mut head).await.is_ok() {
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            let stream = u32::from_be_bytes([head[5] & 0x7f, head[6], head[7], head[8]]);
            let mut frame = head.to_vec();
            frame.resize(head.len() + length, 0);
            if from.read_exact(&mut frame[head.len()..]).await.is_err() {
                return;
            }

            if silence.has_changed().unwrap_or(false) {
                silence.mark_unchanged();
                silent.extend(0..=newest_stream);
            }
            if matches!(*self.responses.borrow(), Fault::StreamStopsAt(text) if contains(&frame, text)) {
                silent.insert(stream);
            }
            newest_stream = newest_stream.max(stream);
            if head[3] == DATA && silent.contains(&stream) {
                continue;
            }

            if queue.send(Piece { bytes: frame, received: Instant::now() }).is_err() {
                return;
            }
        }
    }
}

async fn forward(
    mut queue: mpsc::UnboundedReceiver<Piece>,
    mut to: OwnedWriteHalf,
    mut fault: watch::Receiver<Fault>,
) {
    while let Some(Piece { bytes, received }) = queue.recv().await {
        let delay = fault.wait_for(|fault| !fault.holds(&bytes)).await.unwrap().delay(&bytes);
        if let Some(delay) = delay {
            pause(delay.saturating_sub(received.elapsed())).await;
        }
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}
