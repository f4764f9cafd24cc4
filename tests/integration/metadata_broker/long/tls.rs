//! TLS connections to a real etcd, with client and server certificates.

use std::path::Path;
use std::time::Duration;

use harness::certificates::Authority;
use harness::etcd::{Host, Options};
use harness::{Etcd, block_on, directory, eventually, skip};
use ketcd::metadata::{ConnectionOptions, Metadata, MetadataError, TlsOptions};
use rcgen::date_time_ymd;

use crate::metadata_broker::server::{Broker, default_limits, new_topic, options};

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

/// The year in which the certificate of the client expires, and those of the members.
fn expiries(metadata: &Metadata) -> (Option<String>, Vec<String>) {
    let certificates = metadata.etcd_certificates();
    let year = |certificate: ketcd::security::tls::Summary| certificate.expiry()[..4].to_owned();
    let mut members: Vec<_> = certificates.members.into_values().map(year).collect();
    members.sort();
    (certificates.client.map(year), members)
}

#[test]
fn certificates_of_all_members_and_of_the_client_are_followed_through_renewals() {
    let folder = directory();
    let file = |name: &str| folder.path().join(name);
    let authority = Authority::new(folder.path(), "ca");
    let issue = |name, year| authority.identity_with(name, |new| new.not_after = date_time_ymd(year, 6, 1));
    let [first, last, client] =
        [("first", 2101), ("last", 2102), ("client", 2103)].map(|it| issue(it.0, it.1));
    let files = |path: &Path| ["cert-file", "key-file"].map(|flag| format!("--{flag}={}", path.display()));

    block_on(async {
        let mut arguments = files(&first).to_vec();
        arguments.push(format!("--trusted-ca-file={}", file("ca.pem").display()));
        let options = Options { hosts: vec![Host::default(); 3], arguments, tls: true, ..Options::default() };
        let mut etcd = match Etcd::start_with(options).await {
            Ok(etcd) => etcd,
            Err(why) => return skip(&why),
        };
        etcd.member(2).arguments.extend(files(&last));
        etcd.restart().await;

        let broker = Broker::start_with("", 1, |options| {
            let identity = Some((client.with_extension("crt"), client.with_extension("key")));
            options.connection.tls =
                Some(TlsOptions { ca: Some(file("ca.pem")), identity, server_name: None });
            options.connection.endpoints = etcd.endpoint().split(',').map(str::to_owned).collect();
            options.maintenance.interval = Duration::from_millis(200);
        })
        .await;
        let until_years_are = async |client: &str, members: &[&str]| {
            eventually("the years of the certificates", async || {
                let found = expiries(&broker.metadata);
                (found.0.as_deref() == Some(client) && found.1 == members)
                    .then_some(())
                    .ok_or(format!("{found:?}"))
            })
            .await;
        };
        until_years_are("2103", &["2101", "2101", "2102"]).await;

        issue("last", 2104);
        issue("client", 2105);
        until_years_are("2105", &["2101", "2101", "2104"]).await;

        etcd.member(2).kill();
        until_years_are("2105", &["2101", "2101"]).await;

        // The members now refuse the handshake or the broker, and the report must not end.
        issue("first", 2001);
        issue("client", 2002);
        until_years_are("2002", &["2101", "2101"]).await;
    });
}
