//! The decoder with a registry in this process.

mod avro;
mod encoder;
mod protobuf;
mod registry;

use std::collections::HashMap;
use std::time::Duration;

use ketcd_base::types::clock::Clock;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use super::*;

/// A registry that responds with 404 to what it has not been given.
struct MockRegistry {
    url: String,
    state: Arc<Mutex<MockState>>,
    _server: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct MockState {
    /// For each path, the status with any headers, and the body.
    responses: HashMap<String, (String, String)>,
    /// The heads of the requests.
    requests: Vec<String>,
}

impl MockRegistry {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::<Mutex<MockState>>::default();
        let shared = Arc::clone(&state);
        let server = tokio::spawn(async move {
            loop {
                respond(listener.accept().await.unwrap().0, &shared).await;
            }
        });
        Self { url, state, _server: AbortOnDropHandle::new(server) }
    }

    fn set(&self, path: &str, status: &str, body: impl ToString) {
        self.state.lock().responses.insert(path.to_owned(), (status.to_owned(), body.to_string()));
    }

    /// Each reference is the first version of the subject with its name.
    fn add(&self, path: &str, format: &str, schema: impl ToString, references: &[&str]) {
        let reference = |name| json!({ "name": name, "subject": name, "version": 1 });
        let references: Vec<Value> = references.iter().map(reference).collect();
        let body =
            json!({ "id": 1, "schemaType": format, "schema": schema.to_string(), "references": references });
        self.set(path, "200 OK", body);
    }

    fn requests(&self) -> Vec<String> {
        self.state.lock().requests.clone()
    }

    fn decoder(&self) -> Decoder {
        decoder_for(&RegistrySettings { url: self.url.clone(), ..RegistrySettings::default() })
    }
}

async fn respond(socket: TcpStream, state: &Mutex<MockState>) {
    let mut socket = BufReader::new(socket);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && socket.read_line(&mut head).await.unwrap_or(0) > 0 {}
    let target = head.split(' ').nth(1).unwrap_or_default();
    let paths = [target, target.trim_end_matches("?deleted=true")];
    let found = paths.iter().find_map(|path| state.lock().responses.get(*path).cloned());
    state.lock().requests.push(head);
    let (status, body) =
        found.unwrap_or_else(|| ("404 Not Found".to_owned(), r#"{"error_code":40403}"#.to_owned()));
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    // The client may have given up on a response that is too large.
    let _ = socket.write_all(response.as_bytes()).await;
}

/// A decoder whose results do not depend on the speed of the machine.
fn decoder_for(settings: &RegistrySettings) -> Decoder {
    let mut decoder = Decoder::new(settings).unwrap();
    decoder.timeout = Duration::from_secs(600);
    decoder.registry.timeout = decoder.timeout;
    decoder.cache.clock = Clock::manual(0);
    decoder
}

async fn decode(decoder: &Decoder, role: Role, bytes: &[u8]) -> Option<Decoded> {
    decode_framed(decoder, Framed::of(role, bytes, None)?).await
}

async fn decode_framed(decoder: &Decoder, framed: Framed<'_>) -> Option<Decoded> {
    decoder.decode_each(vec![decoder.prepare(framed).await]).collect::<Vec<_>>().await.remove(0)
}

async fn shown(decoder: &Decoder, id: u32, payload: &[u8]) -> Result<String, String> {
    match decode(decoder, Role::Value, &wire::with_prefix(id, payload)).await.unwrap().content {
        Content::Json(json) => Ok(json.get().to_owned()),
        Content::Error(error) => Err(error.reason),
    }
}

/// Decodes with a schema that has no references.
async fn shown_with(format: &str, schema: impl ToString, payload: &[u8]) -> Result<String, String> {
    let registry = MockRegistry::start().await;
    registry.add("/schemas/ids/1", format, schema, &[]);
    shown(&registry.decoder(), 1, payload).await
}

#[track_caller]
fn assert_refused(result: Result<String, String>, part: &str) {
    assert!(result.as_ref().is_err_and(|reason| reason.contains(part)), "{part:?}: {result:?}");
}

#[tokio::test]
async fn bytes_without_the_prefix_are_left_alone() {
    let registry = MockRegistry::start().await;
    for bytes in [&b""[..], b"\0", b"\0\0\0\x01", b"plain text"] {
        assert!(decode(&registry.decoder(), Role::Value, bytes).await.is_none());
    }
    assert!(registry.requests().is_empty());
}

#[tokio::test]
async fn result_is_serialized_with_its_schema_id_by_another_task() {
    let registry = MockRegistry::start().await;
    registry.add("/schemas/ids/7", "JSON", "{}", &[]);
    for (bytes, expected) in [
        (&b"\0\0\0\0\x07{\"b\":1,\"a\":2}"[..], r#"{"schema_id":7,"json":{"b":1,"a":2}}"#),
        (
            b"\0\0\0\0\x08",
            r#"{"schema_id":8,"error":"cannot fetch schema 8: status 404 Not Found (GET /schemas/ids/8)"}"#,
        ),
    ] {
        let decoder = registry.decoder();
        let decoded = tokio::spawn(async move { decode(&decoder, Role::Value, bytes).await }).await.unwrap();
        assert_eq!(serde_json::to_string(&decoded).unwrap(), expected);
    }
}

#[tokio::test]
async fn json_loses_only_its_white_space() {
    let payload = b"{ \"z\": [1.10, 123456789012345678901],\n \"a\": \"[ \\\" \\\\\" }\n";
    let expected = r#"{"z":[1.10,123456789012345678901],"a":"[ \" \\"}"#;
    assert_eq!(shown_with("JSON", "{}", payload).await.unwrap(), expected);
}

#[tokio::test]
async fn json_that_is_malformed_deep_or_huge_is_refused() {
    assert_refused(shown_with("JSON", "{}", b"{} x").await, "trailing");
    let deep = "[".repeat(500_000) + &"]".repeat(500_000);
    assert_refused(shown_with("JSON", "{}", deep.as_bytes()).await, "nested");
    assert_refused(shown_with("JSON", "{}", &vec![b'1'; RECORD_BYTES_MAX + 1]).await, "are not decoded");
}

#[tokio::test]
async fn panic_of_a_library_is_an_error() {
    assert_refused(workers::DECODERS.run(|| panic!("on purpose")).await, "on purpose");
}

#[tokio::test]
async fn key_of_eight_bytes_is_an_integer_unless_a_schema_of_keys_reads_it() {
    let registry = MockRegistry::start().await;
    for (id, subject) in [(1, "t-key"), (2, "t-value")] {
        registry.add(&format!("/schemas/ids/{id}"), "AVRO", json!("string"), &[]);
        registry.set(&format!("/schemas/ids/{id}/versions"), "200 OK", json!([{ "subject": subject }]));
    }

    let decoder = registry.decoder();
    for (key, has_schema) in
        [(0x0104_6162_i64, true), (0x0204_6162, false), (20_000_000, false), (1 << 40, false)]
    {
        assert_eq!(decode(&decoder, Role::Key, &key.to_be_bytes()).await.is_some(), has_schema, "{key:x}");
    }
}
