//! A bucket of a real S3 server (MinIO), behind a proxy with faults.
//!
//! Brokers reach it through the proxy; [`Bucket::list`] and its neighbours go to the server directly. All
//! functions block, and may be called with or without a runtime.

mod proxy;
mod server;

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use md5::{Digest as _, Md5};
use object_store::aws::AmazonS3;
use object_store::client::{HttpConnector as _, ReqwestConnector};
use object_store::path::Path;
use object_store::signer::{HeaderValue, Method, SignedUrlOptions, Signer as _};
use object_store::{ClientOptions, ObjectMeta, ObjectStore as _, ObjectStoreExt as _};
use proxy::Proxy;
pub use proxy::{Action, Call, Kind};
use server::Server;
use tokio::task::JoinHandle;

use crate::network::{self, NET, Network};
use crate::{Ports, Process, eventually_blocking};

pub const ACCESS_KEY: &str = "ketcd-test";
pub const SECRET_KEY: &str = "ketcd-test-secret";
pub const REGION: &str = "us-east-1";
const BUCKET: &str = "ketcd";

/// An empty prefix with a proxy of its own. Names of objects are relative to [`Bucket::url`].
pub struct Bucket {
    server: Arc<Server>,
    prefix: String,
    proxy: Arc<Proxy>,
    address: SocketAddr,
    serving: JoinHandle<()>,
    _ports: Ports,
}

impl Bucket {
    /// A bucket on the server that the tests of this process share. The error says that MinIO is not
    /// installed.
    pub fn start() -> Result<Self, String> {
        static SHARED: LazyLock<Result<Arc<Server>, String>> =
            LazyLock::new(|| Server::start().map(Arc::new));
        Ok(Self::on(SHARED.clone()?, "127.0.0.1"))
    }

    /// A bucket with a server of its own, whose files are removed with it: for measurements.
    pub fn start_alone() -> Result<Self, String> {
        Ok(Self::on(Arc::new(Server::start()?), "127.0.0.1"))
    }

    /// A bucket on the router of a test's network, where all its servers reach it. The shared server is
    /// outside of that network.
    pub fn start_in(_network: &Network) -> Result<Self, String> {
        let host = format!("{NET}.249.1");
        network::run("ip", &["addr", "replace", &format!("{host}/32"), "dev", "lo"])?;
        Self::start_at(&host)
    }

    /// A bucket with a server of its own, at an address of the network namespace in which the test runs.
    pub fn start_at(host: &str) -> Result<Self, String> {
        Ok(Self::on(Arc::new(Server::start()?), host))
    }

    fn on(server: Arc<Server>, host: &str) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let prefix = format!("test-{}", NEXT.fetch_add(1, Ordering::Relaxed));
        let ports = Ports::reserve();
        let listener = TcpListener::bind((host, ports.first())).expect("a reserved port");
        let address = listener.local_addr().expect("a socket");
        let proxy = Proxy::new(server.ports.address(), format!("{prefix}/"));
        let serving = server.runtime().spawn(Arc::clone(&proxy).serve(listener));
        Self { server, prefix, proxy, address, serving, _ports: ports }
    }

    /// The `key=value` settings of a broker that uses this bucket through the proxy.
    pub fn settings(&self) -> Vec<String> {
        vec![
            format!("remote.storage.url={}", self.url()),
            format!("remote.storage.endpoint={}", self.endpoint()),
            format!("remote.storage.region={REGION}"),
            format!("remote.storage.credentials.file={}", self.credentials_file().display()),
        ]
    }

    pub fn url(&self) -> String {
        format!("s3://{BUCKET}/{}", self.prefix)
    }

    /// The endpoint of the proxy.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The endpoint of the server itself.
    pub fn direct_endpoint(&self) -> String {
        format!("http://{}", self.server.ports.address())
    }

    pub fn credentials_file(&self) -> PathBuf {
        self.server.folder.path().join("credentials")
    }

    /// The server's process, for its id and its processor time.
    pub fn server(&self) -> &Process {
        &self.server.process
    }

    /// A client that goes through the proxy. It takes the names that [`Bucket::path`] returns.
    pub fn client(&self) -> AmazonS3 {
        server::client(&self.endpoint())
    }

    pub fn path(&self, name: &str) -> Path {
        Path::parse(format!("{}/{name}", self.prefix)).expect("a valid name")
    }

    /// The sorted names of all objects in and below a folder; `""` is the whole bucket.
    pub fn list(&self, folder: &str) -> Vec<String> {
        self.sizes(folder).into_iter().map(|(name, _)| name).collect()
    }

    /// [`Bucket::list`] with the size of each object.
    pub fn sizes(&self, folder: &str) -> Vec<(String, u64)> {
        let listed = self.server.ask(|client| client.list(Some(&self.path(folder))).try_collect::<Vec<_>>());
        let entry =
            |object: ObjectMeta| (object.location.as_ref()[self.prefix.len() + 1..].to_owned(), object.size);
        let mut objects: Vec<_> = listed.expect("the bucket is listed").into_iter().map(entry).collect();
        objects.sort();
        objects
    }

    pub fn get(&self, name: &str) -> Bytes {
        let path = self.path(name);
        let read = self.server.ask(|client| async move { client.get(&path).await?.bytes().await });
        read.expect("the object is read")
    }

    pub fn put(&self, name: &str, content: impl Into<Bytes>) {
        let path = self.path(name);
        let content: Bytes = content.into();
        let written = self.server.ask(|client| async move { client.put(&path, content.into()).await });
        written.expect("the object is written");
    }

    pub fn delete(&self, name: &str) {
        let path = self.path(name);
        self.server.ask(|client| async move { client.delete(&path).await }).expect("the object is deleted");
    }

    /// Sets `versioning` or `lifecycle` for all prefixes, so it needs [`Bucket::start_alone`].
    pub fn configure(&self, subject: &'static str, xml: String) {
        let response = self.server.ask(|client| async move {
            let md5 = HeaderValue::try_from(BASE64_STANDARD.encode(Md5::digest(&xml))).unwrap();
            let options = SignedUrlOptions::new().with_query([(subject, "")]);
            let url = client
                .signed_url_opts(Method::PUT, &Path::default(), crate::TIMEOUT, &options)
                .await
                .unwrap();

            let request =
                hyper::Request::put(url.as_str()).header("content-md5", md5).body(xml.into()).unwrap();
            let options = ClientOptions::new().with_allow_http(true).with_no_system_certificates(true);
            ReqwestConnector::default().connect(&options).unwrap().execute(request).await.unwrap().status()
        });
        assert!(response.is_success(), "{response}");
    }

    /// All calls that have reached the proxy.
    pub fn calls(&self) -> Vec<Call> {
        self.proxy.state.lock().calls.clone()
    }

    /// Delays each call from now on.
    pub fn set_latency(&self, latency: Duration) {
        self.proxy.state.lock().latency = latency;
    }

    /// Lets `rule` decide about each call from now on. Calls that are held stay so.
    pub fn set_rule(&self, rule: impl FnMut(&Call) -> Action + Send + 'static) {
        self.proxy.state.lock().rule = Some(Box::new(rule));
    }

    /// A rule with one action for the chosen calls; the others pass.
    pub fn treat(&self, action: Action, mut is_chosen: impl FnMut(&Call) -> bool + Send + 'static) {
        self.set_rule(move |call| if is_chosen(call) { action } else { Action::Pass });
    }

    /// Refuses all calls until [`Bucket::heal`].
    pub fn refuse(&self) {
        self.set_rule(|_| Action::Refuse);
    }

    /// Answers no call until [`Bucket::heal`].
    pub fn hang(&self) {
        self.set_rule(|_| Action::Hang);
    }

    /// The calls that hang or are held. One with [`Action::HoldResponse`] is here once it is applied.
    pub fn held(&self) -> Vec<Call> {
        self.proxy.state.lock().held.values().cloned().collect()
    }

    /// Waits until a call hangs or is held, and returns the first.
    #[track_caller]
    pub fn until_held(&self) -> Call {
        eventually_blocking("the proxy holds a call", || self.held().into_iter().next())
    }

    /// Releases the calls that hang or are held, and waits until they are done. The rule stays.
    pub fn release(&self) {
        let arrived = {
            let mut state = self.proxy.state.lock();
            state.releases.clear();
            state.calls.len()
        };
        eventually_blocking("the released calls end", || {
            self.held().iter().all(|call| call.number >= arrived)
        });
    }

    /// Removes the rule, and releases all calls. The latency stays.
    pub fn heal(&self) {
        self.proxy.state.lock().rule = None;
        self.release();
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        self.serving.abort();
        let mut state = self.proxy.state.lock();
        state.releases.clear();
        if std::thread::panicking() {
            eprintln!("last calls to the bucket:");
            for Call { number, kind, name, .. } in &state.calls[state.calls.len().saturating_sub(30)..] {
                eprintln!("{number} {kind:?} {name}");
            }
        }
    }
}
