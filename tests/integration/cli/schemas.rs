//! `--encode` and `--decode`, with a registry that fails.

use std::sync::Arc;

use axum::Router;
use axum::http::{StatusCode, Uri};
use harness::Broker;
use harness::program::CommandOutput;
use parking_lot::Mutex;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// A broker with the topic `t`, and a registry with a schema for its values.
struct Setup {
    broker: Broker,
    url: String,
    status: Arc<Mutex<StatusCode>>,
    _runtime: Runtime,
}

impl Setup {
    fn start() -> Self {
        let status = Arc::new(Mutex::new(StatusCode::OK));
        let shared = Arc::clone(&status);
        let respond = move |uri: Uri| {
            let schema =
                json!({ "type": "record", "name": "R", "fields": [{ "name": "id", "type": "int" }] });
            let status = if uri.path().contains("t-key") { StatusCode::NOT_FOUND } else { *shared.lock() };
            let body = if status.is_success() {
                json!({ "id": 1, "schema": schema.to_string() })
            } else {
                json!({ "error_code": 40401 })
            };
            std::future::ready((status, body.to_string()))
        };

        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        runtime.spawn(axum::serve(listener, Router::new().fallback(respond)).into_future());
        Self { broker: Broker::start_ephemeral(&["--topic", "t:1"]), url, status, _runtime: runtime }
    }

    fn run(&self, words: &str, input: &str) -> CommandOutput {
        self.broker
            .run_with(&words.split(' ').chain(["--schema-registry", &self.url]).collect::<Vec<_>>(), input)
    }
}

#[test]
fn group_commits_nothing_that_it_could_not_decode_without_the_registry() {
    let setup = Setup::start();
    setup.broker.run_with(&["topic", "produce", "t"], "before\n\0\0\0\0\x01\x02\nafter\n").ok();

    for (status, code, printed) in [
        (StatusCode::SERVICE_UNAVAILABLE, 75, "before\n"),
        (StatusCode::UNAUTHORIZED, 1, ""),
        (StatusCode::OK, 0, "{\"id\":1}\nafter\n"),
    ] {
        *setup.status.lock() = status;
        let ended = setup.run("topic consume t --group g --from start -e --decode", "");
        assert!(ended.code == code && ended.stdout == printed, "{status}: {ended:?}");
    }
}

#[test]
fn registry_without_encode_is_refused() {
    let ended = Setup::start().run("topic produce t", "");
    assert!(ended.code == 2 && ended.stderr.contains("needs --encode"), "{ended:?}");
}

#[test]
fn lines_are_encoded_up_to_the_first_that_does_not_fit() {
    let setup = Setup::start();
    let ended =
        setup.run("topic produce t --encode -k = -Z", "a={\"id\": 1}\nb=\nc={\"id\": true}\nd={\"id\": 2}\n");
    assert!(
        ended.code == 1 && ended.stderr.contains("id: expected an int, found true\n  --> line 3"),
        "{ended:?}"
    );

    for (status, code) in [(StatusCode::NOT_FOUND, 1), (StatusCode::BAD_GATEWAY, 75)] {
        *setup.status.lock() = status;
        assert_eq!(setup.run("topic produce t --encode", "{\"id\": 1}\n").code, code);
    }
    assert_eq!(
        setup.run("topic consume t --from start -e -f %k:%S:%s,", "").ok(),
        "a:6:\0\0\0\0\x01\x02,b:-1:,"
    );
}

#[test]
fn record_with_its_schema_in_a_header_is_decoded_changed_and_encoded() {
    let setup = Setup::start();
    let record =
        json!({ "value": "\x02", "headers": [{ "key": "__value_schema_id", "value": "\x01".repeat(17) }] });
    setup.broker.run_with(&["topic", "produce", "t", "-i", "json"], &record.to_string()).ok();

    let mut printed = setup.run("topic consume t --from start -e --decode -o json", "").json();
    let guid = "01010101-0101-0101-0101-010101010101";
    assert_eq!(printed["value_decoded"], json!({ "schema_guid": guid, "json": { "id": 1 } }));

    printed["value_decoded"]["json"]["id"] = json!(2);
    setup.run("topic produce t -i json --encode", &printed.to_string()).ok();
    assert_eq!(setup.run("topic consume t --from 1 -e -f %h%s", "").ok(), "\0\0\0\0\x01\x04");
}

#[test]
fn each_of_many_records_keeps_its_place_and_its_error() {
    let setup = Setup::start();
    let lines = |ids: std::ops::Range<i32>| String::from_iter(ids.map(|id| format!("{{\"id\":{id}}}\n")));
    let refused =
        setup.run("topic produce t --encode", &(lines(0..1_500) + "{\"id\":true}\n" + &lines(0..9)));
    assert!(refused.code != 0 && refused.stderr.contains("line 1501"), "{refused:?}");
    setup.broker.run_with(&["topic", "produce", "t"], "\0\0\0\0\x01\x02\x02\n").ok();
    setup.run("topic produce t --encode", &lines(1_500..2_500)).ok();

    let read = setup.run("topic consume t --from start -n 2400 --decode", "");
    assert!(read.stderr.contains("offset 1500 of t-0 is not decoded"), "{}", read.stderr);
    assert!(read.stdout.starts_with(&lines(0..1_500)) && read.stdout.ends_with(&lines(1_500..2_399)));
    assert_eq!(read.stdout.lines().count(), 2_400);
}
