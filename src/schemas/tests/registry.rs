use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::*;
use crate::cache::{FAILURE_KEPT, IDS_MAX};
use crate::registry::REFERENCES_MAX;

fn settings(url: &str) -> RegistrySettings {
    RegistrySettings { url: url.to_owned(), ..RegistrySettings::default() }
}

#[test]
fn bad_settings_are_refused_without_showing_the_password() {
    for url in
        ["", "registry:8081", "u:secret@registry", "ftp://u:secret@a", "http://u:secret@", "http://a?b"]
    {
        assert!(!Decoder::new(&settings(url)).err().unwrap().contains("secret"), "{url}");
        assert!(!format!("{:?}", settings(url)).contains("secret"), "{url}");
    }
    let folder = support::directory();
    let ca_file = Some(folder.path().join("missing.pem"));
    assert!(Decoder::new(&RegistrySettings { ca_file, ..settings("https://localhost") }).is_err());
}

#[tokio::test]
async fn login_and_path_of_the_url_are_used() {
    let registry = MockRegistry::start().await;
    registry.set("/apis/ccompat/v7/schemas/ids/1", "200 OK", json!({ "schema": "\"int\"" }));
    let url = registry.url.replace("//", "//ann:a%20b/@c@") + "/apis/ccompat/v7/";
    for (login, sent) in [(None, "ann:a b/@c"), (Some("bob:x".into()), "bob:x")] {
        let decoder = decoder_for(&RegistrySettings { login, ..settings(&url) });
        assert_eq!(shown(&decoder, 1, &[2]).await.unwrap(), "1");
        assert!(registry.requests().last().unwrap().contains(&BASE64_STANDARD.encode(sent)));
    }
}

#[tokio::test]
async fn login_does_not_follow_a_redirect_to_another_server() {
    let first = MockRegistry::start().await;
    let second = MockRegistry::start().await;
    first.set("/schemas/ids/1", &format!("307 Temporary Redirect\r\nlocation: {}/moved", second.url), "");
    second.add("/moved", "JSON", "{}", &[]);
    let decoder = decoder_for(&RegistrySettings { login: Some("ann:x".into()), ..settings(&first.url) });
    assert_eq!(shown(&decoder, 1, b"1").await.unwrap(), "1");
    assert!(first.requests()[0].contains("Basic") && !second.requests()[0].contains("Basic"));
}

#[tokio::test]
async fn concurrent_and_later_records_share_one_request() {
    let registry = MockRegistry::start().await;
    registry.add("/schemas/ids/1", "JSON", "{}", &[]);
    let decoder = registry.decoder();
    let (first, second) = tokio::join!(shown(&decoder, 1, b"1"), shown(&decoder, 1, b"2"));
    decoder.cache.clock.advance(FAILURE_KEPT);
    assert!(first.is_ok() && second.is_ok() && shown(&decoder, 1, b"3").await.is_ok());
    assert_eq!(registry.requests().len(), 1);
}

#[tokio::test]
async fn unknown_id_is_requested_again_only_after_a_while() {
    let registry = MockRegistry::start().await;
    let decoder = registry.decoder();
    assert_refused(shown(&decoder, 1, b"1").await, "404");
    registry.add("/schemas/ids/1", "JSON", "{}", &[]);
    assert_refused(shown(&decoder, 1, b"1").await, "404");
    decoder.cache.clock.advance(FAILURE_KEPT);
    assert_eq!(shown(&decoder, 1, b"1").await.unwrap(), "1");
}

#[tokio::test]
async fn outage_holds_for_all_ids_but_the_known_ones() {
    let registry = MockRegistry::start().await;
    registry.add("/schemas/ids/1", "JSON", "{}", &[]);
    registry.set("/schemas/ids/2", "503 Service Unavailable", "");
    registry.add("/schemas/ids/3", "JSON", "{}", &[]);
    let decoder = registry.decoder();
    assert!(shown(&decoder, 1, b"1").await.is_ok());
    for id in 2..100 {
        assert_refused(shown(&decoder, id, b"1").await, "not available: status 503");
    }
    assert!(shown(&decoder, 1, b"1").await.is_ok());
    assert_eq!(registry.requests().len(), 2);
    decoder.cache.clock.advance(FAILURE_KEPT);
    assert!(shown(&decoder, 3, b"1").await.is_ok());
}

#[tokio::test]
async fn silent_registry_costs_one_time_limit() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut decoder = decoder_for(&settings(&format!("http://{}", silent.local_addr().unwrap())));
    decoder.registry.timeout = Duration::from_millis(50);
    assert_refused(shown(&decoder, 1, b"").await, "no response within 50ms");
    decoder.registry.timeout = Duration::from_secs(600);
    assert_refused(shown(&decoder, 2, b"").await, "no response within 50ms");
}

#[tokio::test]
async fn cache_forgets_when_it_is_full() {
    let registry = MockRegistry::start().await;
    let decoder = registry.decoder();
    for id in (1..=IDS_MAX as u32 + 1).chain([1]) {
        assert_refused(shown(&decoder, id, b"").await, "404");
    }
    assert_eq!(registry.requests().len(), IDS_MAX + 2);
}

#[tokio::test]
async fn huge_schema_is_refused_and_is_no_outage() {
    let registry = MockRegistry::start().await;
    let half = " ".repeat(600_000);
    registry.add("/schemas/ids/1", "AVRO", half.repeat(2), &[]);
    registry.add("/schemas/ids/2", "AVRO", &half, &["a"]);
    registry.add("/subjects/a/versions/1", "AVRO", &half, &[]);
    let decoder = registry.decoder();
    assert_refused(shown(&decoder, 1, b"").await, "the response has more than");
    assert_refused(shown(&decoder, 2, b"").await, "with its references it has more than");
}

#[tokio::test]
async fn long_chain_of_references_is_refused() {
    let registry = MockRegistry::start().await;
    registry.add("/schemas/ids/1", "AVRO", "\"int\"", &["0"]);
    for link in 0..2 * REFERENCES_MAX {
        registry.add(&format!("/subjects/{link}/versions/1"), "AVRO", "\"int\"", &[&(link + 1).to_string()]);
    }
    assert_refused(shown(&registry.decoder(), 1, &[0]).await, "more than 100 references");
}

#[tokio::test]
async fn cycle_of_references_is_refused() {
    let registry = MockRegistry::start().await;
    registry.add("/schemas/ids/1", "PROTOBUF", "import 'a'; message M {}", &["a"]);
    registry.add("/subjects/a/versions/1", "PROTOBUF", "import 'b';", &["b"]);
    registry.add("/subjects/b/versions/1", "PROTOBUF", "import 'a';", &["a"]);
    assert_refused(shown(&registry.decoder(), 1, &[0]).await, "cycle");
    assert_eq!(registry.requests().len(), 3);
}

#[tokio::test]
async fn soft_deleted_reference_is_found() {
    let registry = MockRegistry::start().await;
    registry.add("/schemas/ids/1", "AVRO", json!("int"), &["old"]);
    registry.add("/subjects/old/versions/1?deleted=true", "AVRO", json!("int"), &[]);
    assert_eq!(shown(&registry.decoder(), 1, &[2]).await.unwrap(), "1");
}

#[tokio::test]
async fn references_are_fetched_at_the_same_time() {
    let registry = MockRegistry::start().await;
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    registry.add("/schemas/ids/1", "AVRO", json!("int"), &names);
    for name in names {
        registry.add(&format!("/subjects/{name}/versions/1"), "AVRO", json!("int"), &[]);
    }

    let listener = TcpListener::bind(support::Ports::reserve().address()).await.unwrap();
    let decoder = decoder_for(&settings(&format!("http://{}", listener.local_addr().unwrap())));
    let respond_when_all_wait = async {
        respond(listener.accept().await.unwrap().0, &registry.state).await;
        let mut waiting = Vec::new();
        for _ in names {
            waiting.push(listener.accept().await.unwrap().0);
        }
        for socket in waiting {
            respond(socket, &registry.state).await;
        }
    };
    let both = support::in_time(async { tokio::join!(shown(&decoder, 1, &[2]), respond_when_all_wait) });
    assert_eq!(both.await.0.unwrap(), "1");
}

#[tokio::test]
async fn page_of_a_proxy_is_an_outage_and_no_unknown_id() {
    let registry = MockRegistry::start().await;
    for (content, cause) in [
        ("", "is not available"),
        ("404 page not found", "is not available"),
        (r#"{"detail":"no route"}"#, "is not available"),
        (r#"{"error_code":404,"message":"HTTP 404 Not Found"}"#, "is not available"),
        (r#"{"error_code":40403,"message":"Schema 1 not found"}"#, "GET /schemas/ids/1"),
    ] {
        registry.set("/schemas/ids/1", "404 Not Found", content);
        assert_refused(shown(&registry.decoder(), 1, b"1").await, cause);
    }
}
