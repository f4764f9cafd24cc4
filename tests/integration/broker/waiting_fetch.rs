//! A fetch of which a test knows that it waits in the broker.

use harness::client::{batch, connect, list_offset, produce_request};
use harness::eventually;
use ketcd::client::messages::{FetchRequest, FetchResponse};
use ketcd::client::{BrokerConn, decode_frame, encode_frame};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::broker::fixture::{LONG_MS, topic};
use crate::broker::wire;

const VERSION: i16 = 12;

/// A broker starts the requests of a connection in order, and an append does not wait for an earlier fetch.
/// So it has read the fetch when it has appended a record that was sent after it.
pub struct WaitingFetch {
    socket: TcpStream,
    version: i16,
    /// The topic for these records, and another connection that sees them.
    topic: String,
    observer: BrokerConn,
}

impl WaitingFetch {
    /// Sends `request` with a `max_wait_ms` that does not end during the test, and returns when the broker
    /// has read it.
    pub async fn start(address: &str, request: FetchRequest) -> Self {
        Self::start_at(address, request, VERSION).await
    }

    /// Does what [`WaitingFetch::start`] does, with the given version of Fetch.
    pub async fn start_at(address: &str, request: FetchRequest, version: i16) -> Self {
        let mut observer = connect(address).await;
        let topic = topic(&mut observer, "after-fetch").await.name;
        let mut socket = wire::open(address).await;
        let frame = encode_frame(&request.with_max_wait_ms(LONG_MS), version, 1, "tests").unwrap();
        socket.write_all(&frame).await.unwrap();
        let mut waiting = Self { socket, version, topic, observer };
        waiting.assert_waits().await;
        waiting
    }

    /// Checks that there is no response, although the broker has worked on this connection since the call.
    pub async fn assert_waits(&mut self) {
        let mut end = async || list_offset(&mut self.observer, &self.topic, 0, -1).await.2;
        let before = end().await;
        let without_response = produce_request(&self.topic, 0, 0, Some(batch(&["x"])));
        self.socket.write_all(&encode_frame(&without_response, VERSION, 2, "tests").unwrap()).await.unwrap();
        eventually("the record after the fetch is appended", async || end().await > before).await;
        assert!(self.socket.try_read(&mut [0]).is_err(), "the fetch has not waited");
    }

    pub async fn response(mut self) -> FetchResponse {
        let frame = wire::receive(&mut self.socket).await.answer();
        decode_frame::<FetchRequest>(&self.observer.address().into(), &frame, self.version, 1).unwrap()
    }
}
