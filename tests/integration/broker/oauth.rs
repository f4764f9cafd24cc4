//! A broker with OAUTHBEARER, and a token provider that changes its keys, fails, redirects, or has a private
//! authority.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use harness::certificates::Authority;
use harness::client::now_ms;
use harness::tokens::Signer;
use harness::{TIMEOUT, eventually};
use ketcd::client::{BrokerConn, ClientError};
use ketcd::node::Node;
use ketcd::security::client::{ClientSecurity, ClientSettings};
use ketcd::security::sasl::{Credentials, Mechanism};
use ketcd::security::tls::{Pem, Tls, TlsSettings};
use parking_lot::Mutex;
use rustls::ServerConfig;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::broker::fixture::{self, OwnBroker};

/// Serves a key set at `/keys`. `/old/keys` redirects to it, `/loop` to itself. `/token` is for the client
/// `app` with the secret `one`.
struct Provider {
    url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    keys: Vec<Value>,
    token: String,
    /// Number of requests that still get the status 503.
    failures: usize,
    /// All requests.
    requests: Vec<String>,
}

impl State {
    fn respond(&mut self, head: String) -> String {
        let (status, body) = match head.split(' ').nth(1).unwrap_or_default() {
            _ if self.failures > 0 => ("503 Service Unavailable", String::new()),
            "/keys" => ("200 OK", json!({"keys": self.keys}).to_string()),
            "/token" if head.contains("Basic YXBwOm9uZQ==") => {
                ("200 OK", json!({"access_token": self.token}).to_string())
            }
            "/token" => ("401 Unauthorized", String::new()),
            "/old/keys" => ("301 Moved Permanently\r\nLocation: ../keys", String::new()),
            "/loop" => ("307 Temporary Redirect\r\nLocation: /loop", String::new()),
            _ => ("404 Not Found", String::new()),
        };
        self.failures = self.failures.saturating_sub(1);
        self.requests.push(head);
        format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
    }
}

impl Provider {
    /// With HTTPS, if it has the file of a certificate.
    async fn start(key: Value, identity: Option<&Path>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if identity.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let tls = identity.map(|path| {
            let keys = TlsSettings { identity: Some(Pem::File(path.to_owned())), ..TlsSettings::default() };
            TlsAcceptor::from(Tls::<ServerConfig>::load(keys).unwrap().config())
        });
        let state = Arc::new(Mutex::new(State { keys: vec![key], ..State::default() }));
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let served = async {
                    match &tls {
                        Some(tls) => serve(tls.accept(socket).await?, &shared).await,
                        None => serve(socket, &shared).await,
                    }
                };
                served.await.ok();
            }
        });
        Self { url, state }
    }

    fn settings(&self, path: &str) -> Vec<String> {
        vec![
            "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0".to_owned(),
            "sasl.enabled.mechanisms=OAUTHBEARER".to_owned(),
            "connection.failed.authentication.delay.ms=0".to_owned(),
            "listener.name.sasl_plaintext.oauthbearer.sasl.oauthbearer.expected.audience=kafka".to_owned(),
            "sasl.oauthbearer.expected.issuer=shop".to_owned(),
            format!("sasl.oauthbearer.jwks.endpoint.url={}{path}", self.url),
            "listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class=\
             org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler"
                .to_owned(),
        ]
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, state: &Mutex<State>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > "\r\n".len() {}
    let body_bytes = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    (&mut stream).take(body_bytes.unwrap_or(0)).read_to_string(&mut head).await?;

    let response = state.lock().respond(head);
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await
}

async fn start(settings: &[String]) -> (OwnBroker, TempDir) {
    let data = harness::directory();
    let settings = Vec::from_iter(settings.iter().map(String::as_str));
    (OwnBroker::start(data.path(), &settings).await, data)
}

async fn error_of_start(settings: &[String]) -> String {
    let data = harness::directory();
    let settings = Vec::from_iter(settings.iter().map(String::as_str));
    let started = Node::start(fixture::config(data.path(), &settings), axum::Router::new()).await;
    format!("{:#}", started.err().expect("the start fails"))
}

async fn log_in(broker: &OwnBroker, signer: &Signer, key_id: &str) -> Result<BrokerConn, ClientError> {
    log_in_for("kafka", broker, signer, key_id).await
}

async fn log_in_for(
    audience: &str,
    broker: &OwnBroker,
    signer: &Signer,
    key_id: &str,
) -> Result<BrokerConn, ClientError> {
    let claims = json!({"sub": "alice", "aud": audience, "iss": "shop", "exp": now_ms() / 1000 + 3600});
    let password = signer.sign(&json!({"alg": "ES256", "kid": key_id}), &claims).into();
    let credentials = Credentials { mechanism: Mechanism::OauthBearer, user: String::new(), password };
    let security =
        ClientSecurity::load(ClientSettings { tls: None, credentials: Some(credentials) }).unwrap();
    BrokerConn::connect_as(&security, &broker.node().listeners()[1].address.to_string(), "tests", TIMEOUT)
        .await
}

#[tokio::test]
async fn token_for_another_application_is_refused_also_if_an_unverified_audience_is_allowed() {
    let signer = Signer::generate();
    let provider = Provider::start(signer.key("1"), None).await;
    let mut settings = provider.settings("/keys");
    settings.push("sasl.oauthbearer.allow.unverified.audience=true".to_owned());
    let (broker, _data) = start(&settings).await;

    log_in_for("kafka", &broker, &signer, "1").await.unwrap();
    let error = log_in_for("wiki", &broker, &signer, "1").await.unwrap_err();
    assert!(error.to_string().contains("another audience"), "{error}");
    broker.stop().await;
}

#[tokio::test]
async fn first_token_of_a_new_key_is_accepted_and_the_withdrawn_key_is_not() {
    let old = Signer::generate();
    let new = Signer::generate();
    for new_id in ["new", "old"] {
        let provider = Provider::start(old.key("old"), None).await;
        let (broker, _data) = start(&provider.settings("/keys")).await;
        log_in(&broker, &old, "old").await.unwrap();
        assert_eq!(provider.state.lock().requests.len(), 1, "a known key causes no request");
        provider.state.lock().keys = vec![new.key(new_id)];
        let begun = Instant::now();
        // A login waits only 5 s for the keys.
        assert!(log_in(&broker, &new, new_id).await.is_ok() || begun.elapsed().as_secs() >= 5);
        eventually("the new key is in use", async || log_in(&broker, &new, new_id).await).await;
        assert!(matches!(log_in(&broker, &old, "old").await, Err(ClientError::Login { .. })));
        broker.stop().await;
    }
}

#[tokio::test]
async fn tokens_with_unknown_keys_cause_few_requests_and_do_not_hide_a_new_key() {
    let signer = Signer::generate();
    let provider = Provider::start(signer.key("old"), None).await;
    let (broker, _data) = start(&provider.settings("/keys")).await;
    let begun = Instant::now();
    for number in 0..30 {
        let error = log_in(&broker, &signer, &number.to_string()).await.unwrap_err();
        assert!(error.to_string().contains("no key for this token"), "{error}");
    }
    let requests = provider.state.lock().requests.len() as u64;
    assert!(requests <= 2 + begun.elapsed().as_secs() / 2, "{requests}");
    provider.state.lock().keys.push(signer.key("new"));
    eventually("the new key is in use", async || log_in(&broker, &signer, "new").await).await;
    broker.stop().await;
}

#[tokio::test]
async fn old_keys_stay_and_health_warns_while_the_provider_fails() {
    let signer = Signer::generate();
    let provider = Provider::start(signer.key("old"), None).await;
    let (broker, _data) = start(&provider.settings("/keys")).await;
    provider.state.lock().failures = usize::MAX;
    log_in(&broker, &signer, "new").await.unwrap_err();
    let warnings = || broker.node().broker().reports.warnings();
    let warning = eventually("a warning", async || warnings().pop()).await;
    assert!(warning.text.contains(&provider.url) && warning.text.contains("503"), "{warning:?}");
    log_in(&broker, &signer, "old").await.unwrap();
    provider.state.lock().failures = 0;
    eventually("the warning ends by itself", async || warnings().is_empty()).await;
    broker.stop().await;
}

#[tokio::test]
async fn start_outlasts_failures_follows_a_redirect_and_names_the_port() {
    let signer = Signer::generate();
    let provider = Provider::start(signer.key("1"), None).await;
    provider.state.lock().failures = 2;
    let (broker, _data) = start(&provider.settings("/old/keys")).await;
    log_in(&broker, &signer, "1").await.unwrap();
    let host = format!("host: {}\r\n", provider.url.trim_start_matches("http://"));
    let requests = provider.state.lock().requests.clone();
    assert!(requests.len() == 4 && requests.iter().all(|head| head.contains(&host)), "{requests:?}");
    broker.stop().await;
}

#[tokio::test]
async fn start_without_keys_fails_with_the_url_and_the_cause() {
    let provider = Provider::start(Signer::generate().key("1"), None).await;
    for (path, failures, cause) in [
        ("/none", 0, "status 404"),
        ("/loop", 0, "more than 10 redirects"),
        ("/keys", usize::MAX, "status 503"),
    ] {
        provider.state.lock().failures = failures;
        let mut settings = provider.settings(path);
        settings.push("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=200".to_owned());
        let error = error_of_start(&settings).await;
        assert!(error.contains(&format!("{}{path}: {cause}", provider.url)), "{error}");
    }
}

#[tokio::test]
async fn only_the_authority_among_the_options_of_the_login_module_is_trusted() {
    let folder = harness::directory();
    let signer = Signer::generate();
    let identity = Authority::new(folder.path(), "ca").identity("provider");
    Authority::new(folder.path(), "other");
    let provider = Provider::start(signer.key("1"), Some(&identity)).await;
    let trusting = |name: &str| {
        let mut settings = provider.settings("/keys");
        settings.push(format!(
            "listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=OAuthBearerLoginModule required \
             ssl.truststore.type=\"PEM\" ssl.truststore.location=\"{}\";",
            folder.path().join(name).display()
        ));
        settings
    };
    let error = error_of_start(&trusting("other.pem")).await;
    assert!(error.contains("UnknownIssuer") && error.contains("ssl.truststore.location"), "{error}");
    let (broker, _data) = start(&trusting("ca.pem")).await;
    log_in(&broker, &signer, "1").await.unwrap();
    broker.stop().await;
}

#[tokio::test]
async fn command_gets_its_token_with_the_client_credentials_of_its_file() {
    let signer = Signer::generate();
    let provider = Provider::start(signer.key("k"), None).await;
    let claims = json!({"sub": "app", "aud": "kafka", "iss": "shop", "exp": now_ms() / 1000 + 3600});
    provider.state.lock().token = signer.sign(&json!({"alg": "ES256", "kid": "k"}), &claims);
    let (broker, _data) = start(&provider.settings("/keys")).await;

    let common = format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
         sasl.oauthbearer.token.endpoint.url={}/token\n",
        broker.node().listeners()[1].address,
        provider.url
    );
    let list_topics = async |login: &str| {
        let file = common.clone() + login;
        let run =
            move || harness::program::run_with(&["topic", "list", "--command-config", "/dev/stdin"], &file);
        tokio::task::spawn_blocking(run).await.unwrap()
    };

    for login in [
        "sasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=app\nsasl.oauthbearer.client.secret=one",
        "sasl.oauthbearer.client.credentials.client.id=app\n\
         sasl.oauthbearer.client.credentials.client.secret=one",
        "sasl.jaas.config=OAuthBearerLoginModule required oauth.client.id=app oauth.client.secret=one;",
        "sasl.jaas.config=OAuthBearerLoginModule required clientId=app clientSecret=one scope='a b' \
         oauth.audience=kafka extension_pool=p;",
    ] {
        list_topics(login).await.ok();
    }
    assert!(
        provider
            .state
            .lock()
            .requests
            .last()
            .unwrap()
            .ends_with("grant_type=client_credentials&scope=a%20b&audience=kafka")
    );

    let refused = list_topics("sasl.oauthbearer.client.id=app\nsasl.oauthbearer.client.secret=two").await;
    assert!(refused.stderr.contains("/token: status 401"), "{refused:?}");
}
