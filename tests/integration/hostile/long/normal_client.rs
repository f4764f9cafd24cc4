//! A normal client that measures latency, with the broker and with a plain echo server for comparison.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::{Ports, TIMEOUT, Wait, pause_blocking};

/// Time between two requests.
const PAUSE: Duration = Duration::from_millis(5);

/// Sends requests until it is stopped.
pub struct NormalClient {
    stop: Arc<AtomicBool>,
    answers: Arc<AtomicUsize>,
    thread: JoinHandle<Vec<Duration>>,
}

/// Latencies of one client.
#[derive(Debug, Clone, Copy)]
pub struct Latency {
    pub median: Duration,
    pub p99: Duration,
    pub longest: Duration,
}

impl NormalClient {
    /// Sends `request`, a frame with its length, to `address`. Every answer must be a frame.
    pub fn start(address: &str, request: Bytes) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let answers = Arc::<AtomicUsize>::default();
        let stopped = Arc::clone(&stop);
        let counted = Arc::clone(&answers);
        let mut socket = TcpStream::connect(address).expect("the broker accepts connections");
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let thread = std::thread::spawn(move || {
            let mut took = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                let begun = Instant::now();
                socket.write_all(&request).expect("the normal client is served");
                let mut length = [0; 4];
                socket.read_exact(&mut length).expect("the normal client is answered");
                let mut response = vec![0; u32::from_be_bytes(length) as usize];
                socket.read_exact(&mut response).expect("the normal client is answered");
                took.push(begun.elapsed());
                counted.fetch_add(1, Ordering::Relaxed);
                // The pace of the client.
                pause_blocking(PAUSE);
            }
            took
        });
        Self { stop, answers, thread }
    }

    /// Sends the same request to a thread that echoes it.
    pub fn of_the_machine(request: Bytes) -> Self {
        let listener = TcpListener::bind(Ports::reserve().address()).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            socket.set_nodelay(true).unwrap();
            let mut buffer = vec![0; 64 << 10];
            while let Ok(read @ 1..) = socket.read(&mut buffer) {
                if socket.write_all(&buffer[..read]).is_err() {
                    return;
                }
            }
        });
        Self::start(&address, request)
    }

    /// Waits for `count` more answers.
    pub fn wait_for_answers(&self, count: usize) {
        let goal = self.answers.load(Ordering::Relaxed) + count;
        let wait = Wait::until("the normal client gets its answers");
        while self.answers.load(Ordering::Relaxed) < goal {
            assert!(!self.thread.is_finished(), "the normal client gave up");
            wait.again_blocking("");
        }
    }

    pub fn stop(self) -> Latency {
        self.stop.store(true, Ordering::Relaxed);
        let mut took = self.thread.join().expect("every request of the normal client is answered");
        took.sort();
        let at = |part: usize| took[(took.len() * part / 100).min(took.len() - 1)];
        Latency { median: at(50), p99: at(99), longest: took[took.len() - 1] }
    }
}
