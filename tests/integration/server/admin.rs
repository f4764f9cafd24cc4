//! The admin port over HTTP.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use harness::{Ports, TIMEOUT, block_on};
use ketcd::server::http::access::AdminAccess;
use ketcd::server::http::{AdminServer, AdminSource, Check, Probe, VersionInfo};

use crate::server::service::{Client, is_refused};

struct Source {
    has_lease: AtomicBool,
}

impl AdminSource for Source {
    fn checks(&self, probe: Probe) -> BoxFuture<'_, Vec<Check>> {
        let has_lease = self.has_lease.load(Ordering::SeqCst);
        Box::pin(async move {
            let mut checks = vec![Check::new("threads", true, "")];
            if probe == Probe::Ready {
                checks.push(Check::new("lease", has_lease, if has_lease { "" } else { "ended" }));
            }
            checks
        })
    }

    fn version(&self) -> VersionInfo {
        VersionInfo { version: "1.2.3".into(), node_id: Some(4), cluster_id: None }
    }
}

fn get(address: SocketAddr, path: &str, accept: &str) -> String {
    get_with(address, path, &format!("Host: localhost\r\nAccept: {accept}\r\n"))
}

fn get_with(address: SocketAddr, path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\n{headers}Connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn admin_port_serves_health_metrics_and_version() {
    let source = Arc::new(Source { has_lease: AtomicBool::new(true) });
    block_on(async {
        let ports = Ports::reserve();
        let admin = AdminServer::start(
            ports.address().parse().unwrap(),
            source.clone(),
            axum::Router::new(),
            AdminAccess::default(),
        )
        .unwrap();
        let address = admin.address();
        let ask = |path: &'static str, accept: &'static str| {
            tokio::task::spawn_blocking(move || get(address, path, accept))
        };
        let live = ask("/livez", "*/*").await.unwrap();
        assert!(live.starts_with("HTTP/1.1 200") && live.ends_with("\r\n\r\nok"), "{live}");
        let ready = ask("/readyz?verbose", "*/*").await.unwrap();
        assert!(ready.contains("[+]threads ok\n[+]lease ok\ncheck passed"), "{ready}");
        source.has_lease.store(false, Ordering::SeqCst);
        let unready = ask("/readyz", "*/*").await.unwrap();
        assert!(
            unready.starts_with("HTTP/1.1 503") && unready.contains("[-]lease failed: ended"),
            "{unready}"
        );
        for path in ["/livez", "/healthz", "/startupz"] {
            assert!(ask(path, "*/*").await.unwrap().starts_with("HTTP/1.1 200"), "{path}");
        }
        let version = ask("/version", "*/*").await.unwrap();
        assert!(version.contains(r#"{"version":"1.2.3","node_id":4,"cluster_id":null}"#), "{version}");
        let plain = ask("/metrics", "*/*").await.unwrap();
        assert!(plain.contains("text/plain; version=0.0.4") && !plain.contains("# EOF"), "{plain}");
        let open = ask("/metrics", "application/openmetrics-text;version=1.0.0").await.unwrap();
        assert!(open.contains("# EOF") && open.contains("ketcd_build_info"), "{open}");
        assert!(ask("/nothing", "*/*").await.unwrap().starts_with("HTTP/1.1 404"));
        admin.stop(TIMEOUT).await;
        is_refused(address);
    });
}

#[test]
fn restricted_admin_port_shows_only_yes_and_no_without_its_token() {
    let source = Arc::new(Source { has_lease: AtomicBool::new(false) });
    block_on(async {
        let access = AdminAccess {
            is_restricted: true,
            restricts_metrics: true,
            token: Some("open-sesame".into()),
            hosts: vec!["kafka-0.example".to_owned()],
            ..AdminAccess::default()
        };
        let admin =
            AdminServer::start("127.0.0.1:0".parse().unwrap(), source, axum::Router::new(), access).unwrap();
        let address = admin.address();
        let ask = |path: &'static str, headers: &'static str| {
            tokio::task::spawn_blocking(move || get_with(address, path, headers))
        };
        let own = "Host: kafka-0.example:9192\r\n";
        let unready = ask("/readyz?verbose", own).await.unwrap();
        assert!(unready.starts_with("HTTP/1.1 503") && unready.ends_with("\r\n\r\nfailed"), "{unready}");
        for path in ["/metrics", "/version"] {
            assert!(ask(path, own).await.unwrap().starts_with("HTTP/1.1 401"), "{path}");
        }
        let wrong = "Host: kafka-0.example\r\nAuthorization: Bearer open\r\n";
        assert!(ask("/version", wrong).await.unwrap().starts_with("HTTP/1.1 401"));
        let right = "Host: kafka-0.example\r\nAuthorization: Bearer open-sesame\r\n";
        assert!(ask("/version", right).await.unwrap().contains("1.2.3"));
        let unready = ask("/readyz?verbose", right).await.unwrap();
        assert!(unready.contains("[-]lease failed: ended"), "{unready}");
        let elsewhere = "Host: evil.example\r\n";
        assert!(ask("/version", elsewhere).await.unwrap().starts_with("HTTP/1.1 421"));
        assert!(ask("/livez", elsewhere).await.unwrap().starts_with("HTTP/1.1 200"), "a probe");
    });
}

#[test]
fn idle_connections_make_place_for_probes() {
    let source = Arc::new(Source { has_lease: AtomicBool::new(true) });
    block_on(async {
        let access = AdminAccess::default();
        let admin =
            AdminServer::start("127.0.0.1:0".parse().unwrap(), source, axum::Router::new(), access).unwrap();
        let address = admin.address();
        let check = move || {
            let mut idle: Vec<_> = (0..300).map(|_| Client::connect(address)).collect();
            assert!(get(address, "/livez", "*/*").starts_with("HTTP/1.1 200"));
            assert!(idle[0].is_closed(), "the oldest one is closed");
        };
        tokio::task::spawn_blocking(check).await.unwrap();
    });
}
