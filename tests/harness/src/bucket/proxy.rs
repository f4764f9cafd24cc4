//! An HTTP proxy that records the calls to an S3 server, and delays, refuses or holds them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

type Body = Either<Incoming, Full<Bytes>>;
type Rule = Box<dyn FnMut(&Call) -> Action + Send>;

/// What a call does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Reads an object, or a range of it.
    Get,
    /// Reads the size of an object.
    Head,
    List,
    /// Makes an object visible: a single PUT, or the completion of a multipart upload.
    Put,
    /// Begins a multipart upload.
    Begin,
    /// Uploads a part.
    Part,
    /// Gives up a multipart upload.
    Abort,
    Delete,
}

/// One HTTP request. A client's retry is a new call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// Counts the calls to this bucket from 0.
    pub number: usize,
    pub kind: Kind,
    /// The object or the listed prefix, below the bucket's URL. Of a deletion of several objects, it is the
    /// first one.
    pub name: String,
    pub has_checksum: bool,
}

/// What the proxy does with a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Pass,
    /// Answers 503 without applying the call.
    Refuse,
    /// Answers with this status and this code of S3, without applying the call.
    Answer(u16, &'static str),
    /// Changes one bit of the request's body.
    FlipBit,
    /// Applies the call and answers 503.
    LoseResponse,
    /// Never applies the call, and refuses it at the release.
    Hang,
    /// Applies the call at the release, also if its client has given up or ended.
    Hold,
    /// Applies the call at once and answers at the release: a test can act right after a chosen call.
    HoldResponse,
}

#[derive(Default)]
pub struct State {
    pub calls: Vec<Call>,
    pub rule: Option<Rule>,
    pub latency: Duration,
    /// Dropping these releases the calls that have arrived so far.
    pub releases: Vec<oneshot::Sender<()>>,
    /// The calls that wait for the release, or were released and are not yet done.
    pub held: BTreeMap<usize, Call>,
}

pub struct Proxy {
    pub state: Mutex<State>,
    server: String,
    /// What precedes the names of objects, with the last slash.
    prefix: String,
    client: Client<HttpConnector, Body>,
}

impl Proxy {
    pub fn new(server: String, prefix: String) -> Arc<Self> {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Arc::new(Self { state: Mutex::default(), server, prefix, client })
    }

    /// Serves until the future is dropped, which also closes the connections.
    pub async fn serve(self: Arc<Self>, listener: std::net::TcpListener) {
        listener.set_nonblocking(true).expect("a socket");
        let listener = TcpListener::from_std(listener).expect("a socket");
        let mut connections = JoinSet::new();
        loop {
            let (socket, _) = listener.accept().await.expect("the proxy accepts connections");
            socket.set_nodelay(true).ok();
            let proxy = Arc::clone(&self);
            // A call is a task of its own, so that it outlives its connection.
            let service = service_fn(move |request| tokio::spawn(Arc::clone(&proxy).answer(request)));
            connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), service));
            while connections.try_join_next().is_some() {}
        }
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        self.try_answer(request.map(Either::Left)).await.unwrap_or_else(|| refusal(503, "ServiceUnavailable"))
    }

    async fn try_answer(&self, mut request: Request<Body>) -> Option<Response<Body>> {
        let kind = kind_of(&request);
        let name = self.name_of(kind, &mut request).await?;
        let has_checksum =
            request.headers().keys().any(|header| header.as_str().starts_with("x-amz-checksum-"));
        let (call, action, release) = self.decide(kind, name, has_checksum);
        if action != Action::Pass {
            buffer(request.body_mut()).await?;
        }
        let number = call.number;
        let hold = async {
            self.state.lock().held.insert(number, call);
            release.await.ok();
        };
        let response = match action {
            Action::Pass => self.forward(request).await,
            Action::Refuse => None,
            Action::Answer(status, code) => Some(refusal(status, code)),
            Action::FlipBit => {
                let mut body = buffer(request.body_mut()).await?.to_vec();
                *body.last_mut()? ^= 1;
                self.forward(request.map(|_| Either::Right(body.into()))).await
            }
            Action::LoseResponse => self.apply(request).await.and(None),
            Action::Hang => {
                hold.await;
                None
            }
            Action::Hold => {
                hold.await;
                self.apply(request).await
            }
            Action::HoldResponse => {
                let response = self.apply(request).await;
                hold.await;
                response
            }
        };
        self.state.lock().held.remove(&number);
        response
    }

    async fn name_of(&self, kind: Kind, request: &mut Request<Body>) -> Option<String> {
        let whole = match kind {
            Kind::List => parameter(request, "prefix").unwrap_or_default().to_owned(),
            Kind::Delete if request.method() == Method::POST => {
                let body = buffer(request.body_mut()).await?;
                String::from_utf8_lossy(&body).split_once("<Key>")?.1.split_once("</Key>")?.0.to_owned()
            }
            _ => request.uri().path().to_owned(),
        };
        let whole = percent_decode_str(&whole).decode_utf8_lossy();
        Some(whole.split_once(&self.prefix).map_or(&*whole, |(_, name)| name).to_owned())
    }

    /// Records the call. The receiver ends at the next release.
    fn decide(&self, kind: Kind, name: String, has_checksum: bool) -> (Call, Action, oneshot::Receiver<()>) {
        let mut state = self.state.lock();
        let call = Call { number: state.calls.len(), kind, name, has_checksum };
        state.calls.push(call.clone());
        let action = state.rule.as_mut().map_or(Action::Pass, |rule| rule(&call));
        let (sender, release) = oneshot::channel();
        if matches!(action, Action::Hang | Action::Hold | Action::HoldResponse) {
            state.releases.push(sender);
        }
        (call, action, release)
    }

    /// Streams both bodies. The header `Host` stays, because it is signed.
    async fn forward(&self, mut request: Request<Body>) -> Option<Response<Body>> {
        let latency = self.state.lock().latency;
        if !latency.is_zero() {
            tokio::time::sleep(latency).await;
        }
        *request.uri_mut() =
            format!("http://{}{}", self.server, request.uri().path_and_query()?).parse().ok()?;
        Some(self.client.request(request).await.ok()?.map(Either::Left))
    }

    /// Returns when the server has finished the call.
    async fn apply(&self, request: Request<Body>) -> Option<Response<Body>> {
        let mut response = self.forward(request).await?;
        buffer(response.body_mut()).await?;
        Some(response)
    }
}

fn refusal(status: u16, code: &str) -> Response<Body> {
    let text = format!("<Error><Code>{code}</Code><Message>The proxy refuses.</Message></Error>");
    let mut response = Response::new(Either::Right(Full::from(text)));
    *response.status_mut() = StatusCode::from_u16(status).expect("a status of HTTP");
    response
}

/// Reads a body into memory, so that it no longer needs its connection.
async fn buffer(body: &mut Body) -> Option<Bytes> {
    let bytes = match body {
        Either::Left(stream) => stream.collect().await.ok()?.to_bytes(),
        Either::Right(whole) => whole.collect().await.ok()?.to_bytes(),
    };
    *body = Either::Right(Full::new(bytes.clone()));
    Some(bytes)
}

fn parameter<'a>(request: &'a Request<Body>, wanted: &str) -> Option<&'a str> {
    let mut pairs = request.uri().query()?.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.find_map(|(name, value)| (name == wanted).then_some(value))
}

fn kind_of(request: &Request<Body>) -> Kind {
    let has = |name| parameter(request, name).is_some();
    match *request.method() {
        Method::POST if has("delete") => Kind::Delete,
        Method::POST if has("uploads") => Kind::Begin,
        Method::PUT if has("uploadId") => Kind::Part,
        Method::POST | Method::PUT => Kind::Put,
        Method::DELETE if has("uploadId") => Kind::Abort,
        Method::DELETE => Kind::Delete,
        Method::HEAD => Kind::Head,
        _ if has("list-type") => Kind::List,
        _ => Kind::Get,
    }
}
