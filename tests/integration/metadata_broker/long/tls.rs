//! TLS connections to a real etcd, with client and server certificates.

use std::path::Path;
use std::time::Duration;

use harness::certificates::Authority;
use harness::etcd::Options;
use harness::{Etcd, block_on, directory, eventually, skip};
use ketcd::metadata::{ConnectionOptions, Metadata, MetadataError, TlsOptions};

use crate::metadata_broker::server::{default_limits, new_topic, options};

/// Creates a certificate authority, and a certificate signed by it for servers and clients.
fn certificates(folder: &Path) {
    Authority::new(folder, "ca").identity("one");
}

/// Starts an etcd that requires client certificates, with the files of [`certificates`] in `folder`.
async fn start(folder: &Path) -> Result<Etcd, String> {
    let file = |flag: &str, name: &str| format!("--{flag}={}", folder.join(name).display());
    let arguments = vec![
        "--client-cert-auth".to_owned(),
        file("trusted-ca-file", "ca.pem"),
        file("cert-file", "one.crt"),
        file("key-file", "one.key"),
    ];
    Etcd::start_with(Options { arguments, tls: true, ..Options::default() }).await
}

#[test]
fn connects_to_server_that_requires_client_certificates_also_after_their_renewal() {
    let folder = directory();
    certificates(folder.path());
    let mut server = match block_on(start(folder.path())) {
        Ok(server) => server,
        Err(why) => return skip(&why),
    };

    let file = |name: &str| folder.path().join(name);
    let tls = TlsOptions {
        ca: Some(file("ca.pem")),
        identity: Some((file("one.crt"), file("one.key"))),
        server_name: Some("localhost".into()),
    };
    let state = directory();
    let mut good = options(&server.endpoint(), Some(1), state.path());
    good.connection = ConnectionOptions { tls: Some(tls.clone()), ..good.connection };
    block_on(async {
        let metadata = Metadata::connect(good.clone()).await.unwrap();
        metadata.create_topic(new_topic("t", 1)).await.unwrap();
        // The new authority does not know the old certificate.
        server.kill();
        certificates(folder.path());
        server.restart().await;
        eventually("the renewed files are read", async || {
            !matches!(metadata.create_topic(new_topic("u", 1)).await, Err(MetadataError::Unreachable { .. }))
        })
        .await;
        metadata.close().await;
        // Without the client certificate or the server's authority, there is no session, and the error
        // contains the reason.
        for tls in [TlsOptions { identity: None, ..tls.clone() }, TlsOptions { ca: None, ..tls.clone() }] {
            let mut bad = good.clone();
            default_limits(&mut bad);
            bad.connection.tls = Some(tls);
            bad.start_timeout = Duration::from_millis(500);
            let refused = Metadata::connect(bad).await.err().unwrap();
            eprintln!("{refused}");
            assert!(matches!(refused, MetadataError::Unreachable { .. }), "{refused:?}");
        }
    });
}
