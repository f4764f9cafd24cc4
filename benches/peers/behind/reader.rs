//! A consumer that reads a topic once, with one fetch at a time. It looks only at the headers of batches, so
//! it costs little more than receiving them.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use harness::client::{fetch_partition, fetch_request};
use kafka_protocol::messages::{ApiKey, FetchResponse, RequestHeader};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use ketcd::protocol::records::batch;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::TOPIC;

/// The version of Fetch. This one has no sessions, which librdkafka does not use either, and its response is
/// easy to write by hand.
pub const VERSION: i16 = 4;
/// The defaults of Kafka's consumer for a partition and for a response.
const PARTITION_BYTES: i32 = 1 << 20;
const RESPONSE_BYTES: i32 = 50 << 20;

pub struct Reader {
    stream: Box<dyn Stream>,
    /// Used for every response, so that the reader has no page faults.
    buffer: BytesMut,
}

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

impl Reader {
    /// Connects with TLS if there is a file with the certificate of an authority.
    pub fn connect(address: &str, authority: Option<&Path>) -> Self {
        let socket = TcpStream::connect(address).expect("a connection");
        socket.set_nodelay(true).expect("an option");
        let stream: Box<dyn Stream> = match authority {
            Some(authority) => Box::new(StreamOwned::new(tls(authority), socket)),
            None => Box::new(socket),
        };
        Self { stream, buffer: vec![1; 2 * RESPONSE_BYTES as usize].as_slice().into() }
    }

    /// Reads all partitions from their start to their end. Returns the number of bytes.
    pub fn read_all(&mut self, partitions: i32) -> usize {
        let mut unread: VecDeque<(i32, i64)> = (0..partitions).map(|partition| (partition, 0)).collect();
        let mut bytes = 0;
        while !unread.is_empty() {
            self.send(&unread);
            let size = self.receive();
            let frame = std::mem::take(&mut self.buffer).freeze();
            bytes += advance(&mut unread, frame.slice(..size));
            self.buffer = frame.try_into_mut().expect("the response is dropped");
        }
        bytes
    }

    fn send(&mut self, unread: &VecDeque<(i32, i64)>) {
        let partition =
            |&(index, offset)| fetch_partition(index, offset).with_partition_max_bytes(PARTITION_BYTES);
        let request =
            fetch_request(TOPIC, unread.iter().map(partition).collect()).with_max_bytes(RESPONSE_BYTES);
        let header = RequestHeader::default()
            .with_request_api_key(ApiKey::Fetch as i16)
            .with_request_api_version(VERSION);
        let mut body = Vec::new();
        header.encode(&mut body, 1).expect("a header");
        request.encode(&mut body, VERSION).expect("a request");
        let mut frame = Vec::new();
        frame.put_u32(u32::try_from(body.len()).expect("a small request"));
        frame.put_slice(&body);
        self.stream.write_all(&frame).expect("a send");
    }

    /// Receives a response into the buffer, and returns its size.
    fn receive(&mut self) -> usize {
        let mut size = [0; 4];
        self.stream.read_exact(&mut size).expect("a response");
        let size = u32::from_be_bytes(size) as usize;
        self.stream.read_exact(&mut self.buffer[..size]).expect("a response");
        size
    }
}

/// Moves the offsets behind the batches of a response, and returns their size. As in Kafka's consumer,
/// partitions that got records go to the end of the next request.
fn advance(unread: &mut VecDeque<(i32, i64)>, mut frame: Bytes) -> usize {
    let _correlation_id = frame.get_i32();
    let response = FetchResponse::decode(&mut frame, VERSION).expect("a response to Fetch");
    let mut bytes = 0;
    for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
        // A broker that has just started may not lead yet.
        if partition.error_code != 0 {
            continue;
        }
        let Some(records) = &partition.records else { continue };
        let mut next = None;
        // Kafka ends the records with a part of a batch.
        for (header, batch) in batch::split(records).map_while(Result::ok) {
            bytes += batch.len();
            next = Some(header.next_offset());
        }
        if let Some(next) = next {
            unread.retain(|(index, _)| *index != partition.partition_index);
            unread.extend((next < partition.high_watermark).then_some((partition.partition_index, next)));
        }
    }
    bytes
}

fn tls(authority: &Path) -> ClientConnection {
    let mut trusted = RootCertStore::empty();
    trusted.add(CertificateDer::from_pem_file(authority).expect("a certificate")).expect("an authority");
    let builder = ClientConfig::builder_with_provider(Arc::new(ketcd::security::tls::provider()));
    let config = builder
        .with_safe_default_protocol_versions()
        .expect("versions of TLS")
        .with_root_certificates(trusted)
        .with_no_client_auth();
    ClientConnection::new(Arc::new(config), "localhost".try_into().expect("a name")).expect("a client of TLS")
}
