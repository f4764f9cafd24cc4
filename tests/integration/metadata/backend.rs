//! The backends of the conformance cases.

use std::time::Duration;

use etcd_client::{Client, Error, GetOptions, KeyValue, WatchResponse, WatchStream};
use harness::store::{CASE_TIMEOUT, Kind, Server};
use harness::{in_time, skip};
use tonic::Code;

/// Seconds of a lease that outlasts every test.
pub const LONG_TTL: i64 = 600;
/// Interval of progress notifications in these tests.
pub const PROGRESS: Duration = Duration::from_millis(500);

/// A running server with an empty store, and its client.
pub struct Backend {
    pub client: Client,
    server: Server,
}

/// Runs one case on one backend.
pub fn run(kind: Kind, case: impl AsyncFnOnce(&mut Backend)) {
    block_on(async {
        let mut backend = match Backend::start(kind).await {
            Ok(backend) => backend,
            Err(why) => return skip(&why),
        };
        tokio::time::timeout(CASE_TIMEOUT, case(&mut backend)).await.expect("the case ends");
    });
}

/// One thread is enough for a client and a store, and spares each request several switches between threads.
pub fn block_on<T>(test: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test)
}

impl Backend {
    /// Starts a server. The error says why it is not available here.
    pub async fn start(kind: Kind) -> Result<Self, String> {
        let server = Server::start(kind, Some(PROGRESS)).await?;
        Ok(Self { client: server.client().await, server })
    }

    pub fn endpoint(&self) -> String {
        self.server.endpoint()
    }

    /// Restarts the server on the same data, and replaces the client, which may no longer work.
    pub async fn restart(&mut self) {
        self.server.restart().await;
        self.client = self.server.client().await;
    }

    /// Puts a key and returns the revision.
    pub async fn put(&mut self, key: &str, value: &str) -> i64 {
        self.client.put(key, value, None).await.unwrap().header().unwrap().revision()
    }

    /// Deletes a key and returns the revision.
    pub async fn delete(&mut self, key: &str) -> i64 {
        self.client.delete(key, None).await.unwrap().header().unwrap().revision()
    }

    /// The current state of a key.
    pub async fn get(&mut self, key: &str) -> Option<KeyValue> {
        self.client.get(key, None).await.unwrap().take_kvs().pop()
    }

    /// The keys with a prefix, in order.
    pub async fn keys(&mut self, prefix: &str) -> Vec<String> {
        let options = GetOptions::new().with_prefix().with_keys_only();
        let found = self.client.get(prefix, Some(options)).await.unwrap();
        found.kvs().iter().map(|kv| kv.key_str().unwrap().to_owned()).collect()
    }

    /// The current revision.
    pub async fn revision(&mut self) -> i64 {
        self.client.get("none", None).await.unwrap().header().unwrap().revision()
    }
}

pub async fn connect(endpoint: &str) -> Client {
    Client::connect([endpoint], None).await.unwrap()
}

/// The next message of a watch; panics if none comes.
pub async fn next(stream: &mut WatchStream) -> WatchResponse {
    let message = in_time(stream.message()).await;
    message.expect("the watch works").expect("the watch goes on")
}

/// The next message of a watch that is not a progress notification: those are frequent in these tests.
pub async fn next_change(stream: &mut WatchStream) -> WatchResponse {
    loop {
        let message = next(stream).await;
        if !message.events().is_empty() || message.created() || message.canceled() {
            return message;
        }
    }
}

/// Asserts that a call was refused with this code and etcd's exact message.
#[track_caller]
pub fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, code: Code, words: &str) {
    match result {
        Err(Error::GRpcStatus(status)) => {
            assert_eq!((status.code(), status.message()), (code, words));
        }
        other => panic!("expected {words:?}, got {other:?}"),
    }
}
