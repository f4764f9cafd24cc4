//! The test service and a client for it.
//!
//! A frame contains api key, version, correlation id, one byte that selects the behaviour, and its argument.
//! A response contains the length, the correlation id and the service's data.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use harness::{TIMEOUT, eventually_blocking, pause_blocking};
use ketcd::broker::requests::memory::RequestMemory;
use ketcd::broker::requests::reservation::Reservation;
use ketcd::handlers::{CloseReason, Concurrency, Connection, Reply, Response, Service};
use ketcd::server::{ListenerOptions, Server, ServerOptions};
use tokio::sync::Semaphore;

pub const ECHO: u8 = b'e';
pub const ECHO_ALL: u8 = b'a';
pub const LATER: u8 = b'l';
pub const GATED: u8 = b'g';
pub const NO_RESPONSE: u8 = b's';
pub const CLOSE: u8 = b'c';
pub const PANIC: u8 = b'p';
pub const PANIC_LATER: u8 = b'q';
pub const LARGE_RESPONSE: u8 = b'b';
/// Same as [`GATED`], but no other request of the connection runs at the same time.
pub const GATED_EXCLUSIVE: u8 = b'x';
/// Same as [`GATED`], but the response mutes the connection for a day.
pub const GATED_OVER_QUOTA: u8 = b'o';
/// The response is the name of the thread that has started the request.
pub const THREAD: u8 = b't';
pub const THREAD_EXCLUSIVE: u8 = b'T';
/// The request keeps its thread for as many milliseconds as its argument says.
pub const SLOW: u8 = b'w';

/// The API key of the requests beside which no other request of the connection runs.
const EXCLUSIVE_KEY: u8 = 19;

/// No test waits so long, also not for the part of a time limit that remains when memory is short.
const DAY: Duration = Duration::from_secs(24 * 3600);

pub struct TestService {
    pub calls: AtomicUsize,
    /// Each permit releases one [`GATED`] response.
    pub gate: Arc<Semaphore>,
    pub order: Mutex<Vec<i32>>,
    pub memory: RequestMemory,
}

impl TestService {
    pub fn new() -> Arc<Self> {
        Self::with_memory(RequestMemory::new(2 << 30, 8 << 30))
    }

    pub fn with_memory(memory: RequestMemory) -> Arc<Self> {
        Arc::new(Self {
            calls: AtomicUsize::new(0),
            gate: Arc::new(Semaphore::new(0)),
            order: Mutex::default(),
            memory,
        })
    }

    pub fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }
}

impl Service for TestService {
    fn concurrency(&self, api_key: i16) -> Concurrency {
        if api_key == i16::from(EXCLUSIVE_KEY) { Concurrency::Exclusive } else { Concurrency::Append }
    }

    fn memory(&self) -> &RequestMemory {
        &self.memory
    }

    fn call(&self, _connection: &Arc<Connection>, frame: Bytes, _: &mut Reservation) -> Reply {
        self.calls.fetch_add(1, Ordering::SeqCst);
        let correlation = i32::from_be_bytes(frame[4..8].try_into().unwrap());
        let argument = frame.get(9..11).map_or(0, |bytes| u16::from_be_bytes(bytes.try_into().unwrap()));
        match frame.get(8).copied().unwrap_or(ECHO) {
            ECHO_ALL => Reply::Ready(Ok(answer(correlation, frame))),
            LATER => {
                self.order.lock().unwrap().push(correlation);
                let pause = Duration::from_millis(u64::from(argument));
                Reply::Pending(Box::pin(async move {
                    // The delay of a slow handler.
                    harness::pause(pause).await;
                    Ok(answer(correlation, Bytes::new()))
                }))
            }
            kind @ (GATED | GATED_EXCLUSIVE | GATED_OVER_QUOTA) => {
                let pause = if kind == GATED_OVER_QUOTA { DAY } else { Duration::ZERO };
                // The frame is kept until the response is ready.
                let gate = self.gate.clone();
                Reply::Pending(Box::pin(async move {
                    let _frame = frame;
                    gate.acquire_owned().await.unwrap().forget();
                    Ok(Response { pause, ..answer(correlation, Bytes::new()) })
                }))
            }
            THREAD | THREAD_EXCLUSIVE => {
                let name = std::thread::current().name().unwrap().to_owned();
                Reply::Ready(Ok(answer(correlation, name.into())))
            }
            SLOW => {
                pause_blocking(Duration::from_millis(u64::from(argument)));
                Reply::Ready(Ok(answer(correlation, Bytes::new())))
            }
            NO_RESPONSE => Reply::Ready(Ok(Response::default())),
            CLOSE => Reply::Ready(Err(CloseReason::Malformed("requested close".into()))),
            PANIC => panic!("requested panic"),
            PANIC_LATER => Reply::Pending(Box::pin(async { panic!("requested later panic") })),
            LARGE_RESPONSE => {
                Reply::Ready(Ok(answer(correlation, Bytes::from(vec![7; usize::from(argument) << 10]))))
            }
            _ => Reply::Ready(Ok(answer(correlation, Bytes::new()))),
        }
    }
}

fn answer(correlation: i32, rest: Bytes) -> Response {
    let mut head = Vec::with_capacity(8);
    head.extend_from_slice(&u32::try_from(4 + rest.len()).unwrap().to_be_bytes());
    head.extend_from_slice(&correlation.to_be_bytes());
    Response { chunks: [Bytes::from(head), rest].into_iter().collect(), ..Response::default() }
}

pub fn options() -> ServerOptions {
    let listener = ListenerOptions::plaintext("PLAINTEXT", "127.0.0.1", 0);
    ServerOptions {
        data_threads: 2,
        frame_timeout: DAY,
        unread_timeout: DAY,
        ..ServerOptions::new(vec![listener])
    }
}

/// Waits until nothing listens at `address`. A child that another test starts holds a copy of the socket for
/// a moment.
pub fn is_refused(address: SocketAddr) {
    eventually_blocking("connections are refused", || TcpStream::connect(address).is_err());
}

pub struct Running {
    pub server: Server,
    pub service: Arc<TestService>,
    pub address: SocketAddr,
}

pub fn start(options: ServerOptions) -> Running {
    start_with(options, TestService::new())
}

pub fn start_with(options: ServerOptions, service: Arc<TestService>) -> Running {
    let server = Server::start(options, service.clone()).unwrap();
    let address = server.listeners()[0].address;
    Running { server, service, address }
}

impl Running {
    pub fn connect(&self) -> Client {
        Client::connect(self.address)
    }
}

/// Checks that `holds` is still true after some time, in which a server without the limit under test would go
/// on.
pub fn stays(what: &str, holds: impl Fn() -> bool) {
    pause_blocking(Duration::from_millis(150));
    assert!(holds(), "no longer true: {what}");
}

/// A frame with its length. The head of this file describes `kind`.
pub fn request(correlation: i32, kind: u8, argument: u16, padding: usize) -> Vec<u8> {
    let api_key = if matches!(kind, GATED_EXCLUSIVE | THREAD_EXCLUSIVE) { EXCLUSIVE_KEY } else { 3 };
    let mut frame = vec![0, api_key, 0, 12];
    frame.extend_from_slice(&correlation.to_be_bytes());
    frame.push(kind);
    frame.extend_from_slice(&argument.to_be_bytes());
    frame.resize(frame.len() + padding, 0x5a);
    let mut out = u32::try_from(frame.len()).unwrap().to_be_bytes().to_vec();
    out.extend_from_slice(&frame);
    out
}

pub struct Client(pub TcpStream);

impl Client {
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        Self(stream)
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).unwrap();
    }

    /// The next response: its correlation id and the rest.
    pub fn reply(&mut self) -> (i32, Vec<u8>) {
        self.try_reply().unwrap()
    }

    pub fn try_reply(&mut self) -> std::io::Result<(i32, Vec<u8>)> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut frame)?;
        let rest = frame.split_off(4);
        Ok((i32::from_be_bytes(frame.try_into().unwrap()), rest))
    }

    /// Whether the server closes this connection within [`TIMEOUT`] without sending another byte.
    pub fn is_closed(&mut self) -> bool {
        match self.0.read(&mut [0; 1]) {
            Ok(0) => true,
            Ok(_) => false,
            Err(error) => {
                !matches!(error.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut)
            }
        }
    }
}
