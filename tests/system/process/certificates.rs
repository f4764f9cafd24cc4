//! Certificates of running brokers: key stores, renewal, expiry, and the handshake of a broker with itself.

use std::path::Path;
use std::time::Duration;

use harness::certificates::Authority;
use harness::client::now_ms;
use harness::etcd::{Options, Release};
use harness::program::{CommandOutput, run};
use harness::{Broker, Etcd, Ports, directory, eventually_blocking};
use rcgen::{ExtendedKeyUsagePurpose, date_time_ymd};
use serde_json::Value;

use crate::process::or_skip;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn fixture(name: &str) -> String {
    harness::repository("tests/fixtures/certificates").join(name).display().to_string()
}

/// Gives `broker` the listener SSL at `localhost`, which brokers use among each other.
fn with_tls(mut broker: Broker, ssl: &Ports, key_store: &str, trust_store: &str) -> Broker {
    let plain = broker.bootstrap();
    let port = ssl.first();
    broker.add_settings(&[
        format!("listeners=PLAINTEXT://{plain},SSL://127.0.0.1:{port}"),
        format!("advertised.listeners=PLAINTEXT://{plain},SSL://localhost:{port}"),
        "inter.broker.listener.name=SSL".to_owned(),
        "ssl.client.auth=required".to_owned(),
        "etcd.insecure=true".to_owned(),
        format!("ssl.keystore.location={key_store}"),
        format!("ssl.truststore.location={trust_store}"),
    ]);
    broker
}

fn health(broker: &Broker) -> Value {
    serde_json::from_str(&broker.run(&["cluster", "health", "-o", "json"]).stdout).unwrap_or_default()
}

/// Waits for a report of health whose `list` has `kind`. Returns the report, and the text of that entry.
fn reported(broker: &Broker, list: &str, kind: &str) -> (Value, String) {
    eventually_blocking(kind, || {
        let report = health(broker);
        let entry = report[list].as_array().into_iter().flatten().find(|entry| entry["kind"] == kind);
        let text = entry.map(|entry| entry["text"].to_string()).ok_or_else(|| report.to_string())?;
        Ok::<_, String>((report, text))
    })
}

fn list_topics(ssl: &Ports, settings: &[String]) -> CommandOutput {
    let address = format!("localhost:{}", ssl.first());
    let mut arguments = vec!["topic", "list", "-b", &address, "-X", "security.protocol=SSL"];
    arguments.extend(settings.iter().flat_map(|setting| ["-X", setting]));
    run(&arguments)
}

/// Replaces a file in one step, as Kubernetes does.
fn replace(path: &Path, with: &Path) {
    std::fs::rename(with, path).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_replicate_with_a_jks_store_and_a_certificate_of_version_1_without_alternative_names() {
    let Some(etcd) = or_skip(Etcd::start(Release::Debian).await) else { return };
    let data = directory();
    let ports = [Ports::reserve(), Ports::reserve()];
    let brokers = [(0, "stores/manual.jks"), (1, "version-1.pem")].map(|(id, key_store)| {
        let settings = [&format!("node.id={id}"), "ssl.keystore.password=store-secret"];
        let broker = Broker::on_etcd(&data.path().join(id.to_string()), &etcd.endpoint(), &settings);
        with_tls(broker, &ports[id], &fixture(key_store), &fixture("stores/trust.jks")).started()
    });
    brokers[1].run(&["topic", "create", "t", "-r", "2"]).ok();
    brokers[1].run_with(&["topic", "produce", "t"], "record\n").ok();
    for broker in &brokers {
        eventually_blocking("each replica has the record", || broker.metric("ketcd_log_size_bytes") > 0.0);
    }
    eventually_blocking("the cluster is healthy", || health(&brokers[0])["healthy"] == true);

    let client = [
        format!("ssl.truststore.location={}", fixture("stores/trust.p12")),
        "ssl.truststore.type=PKCS12".to_owned(),
        "ssl.truststore.password=store-secret".to_owned(),
        format!("ssl.keystore.location={}", fixture("stores/pkcs8-aes.pem")),
        "ssl.key.password=key-secret".to_owned(),
    ];
    list_topics(&ports[0], &client).ok();
    let ended = list_topics(&ports[0], &client[..4]);
    assert!(ended.code != 0 && ended.stderr.contains("is encrypted: set ssl.key.password"), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_for_servers_only_is_a_warning_of_one_broker_and_a_problem_of_two() {
    let Some(etcd) = or_skip(Etcd::start(Release::Debian).await) else { return };
    let data = directory();
    let ports = [Ports::reserve(), Ports::reserve()];
    let own = Authority::new(data.path(), "ca")
        .identity_with("broker", |new| new.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    let start = |id: usize| {
        let broker =
            Broker::on_etcd(&data.path().join(id.to_string()), &etcd.endpoint(), &[&format!("node.id={id}")]);
        with_tls(broker, &ports[id], own.to_str().unwrap(), data.path().join("ca.pem").to_str().unwrap())
            .started()
    };
    let first = start(0);
    let (report, text) = reported(&first, "broker_warnings", "inter_broker_tls");
    assert!(report["healthy"] == true && text.contains("needs clientAuth"), "{report}");
    let _second = start(1);
    let (report, text) = reported(&first, "broker_problems", "inter_broker_tls");
    assert!(report["healthy"] == false && text.contains("needs clientAuth"), "{report}");
}

#[test]
fn expired_certificate_replaces_no_working_one_and_other_listeners_reload() {
    let data = directory();
    let ssl = Ports::reserve();
    let authority = Authority::new(data.path(), "ca");
    let with_days = |name, days: u32| {
        let now = date_time_ymd(1970, 1, 1) + Duration::from_millis(now_ms().try_into().unwrap());
        authority.identity_with(name, |new| new.not_after = now + DAY * days)
    };
    let own = with_days("broker", 5);
    let other = with_days("other", 100);
    let trust = data.path().join("ca.pem");
    let broker = Broker::dev(&data.path().join("log"), &[]);
    let mut broker = with_tls(broker, &ssl, own.to_str().unwrap(), trust.to_str().unwrap());
    broker.add_settings(&[
        format!("listeners=PLAINTEXT://{},SSL://{},THIRD://127.0.0.1:0", broker.bootstrap(), ssl.address()),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,THIRD:SSL".to_owned(),
        format!("listener.name.third.ssl.keystore.location={}", other.display()),
    ]);
    broker.start();
    let days = |listener: &str| {
        broker.metric(&format!("ketcd_certificate_days_left{{used_by=\"listener {listener}\"}}"))
    };
    assert_eq!([days("SSL").round(), days("THIRD").round()], [5.0, 100.0]);
    let (report, text) = reported(&broker, "broker_warnings", "certificate_expires");
    assert!(report["healthy"] == true && text.contains("CN=broker expires in less than 5 days"), "{report}");

    replace(&own, &authority.identity_with("expired", |new| new.not_after = date_time_ymd(2001, 1, 1)));
    replace(&other, &with_days("next", 200));
    let (report, text) = reported(&broker, "broker_warnings", "certificate_not_reloaded");
    assert!(report["healthy"] == true && text.contains("CN=expired expired at 2001-01-01"), "{report}");
    broker.wait_for_line(0, "the old ones stay");
    eventually_blocking("the other listener reloads", || days("THIRD") > 199.0);
    let client = [
        format!("ssl.truststore.location={}", trust.display()),
        format!("ssl.keystore.location={}", other.display()),
    ];
    list_topics(&ssl, &client).ok();

    replace(&own, &with_days("renewed", 90));
    eventually_blocking("the warnings end", || health(&broker)["warnings"] == serde_json::json!([]));
    assert_eq!(days("SSL").round(), 90.0);
}

#[test]
fn broker_starts_with_an_expired_certificate_and_is_not_healthy() {
    let data = directory();
    let ssl = Ports::reserve();
    let broker =
        with_tls(Broker::dev(data.path(), &[]), &ssl, &fixture("version-1-expired.pem"), &fixture("ca.crt"));
    let (report, text) = reported(&broker.started(), "broker_problems", "certificate_invalid");
    assert!(report["healthy"] == false && text.contains("CN=localhost expired at"), "{report}");
}

#[test]
fn config_check_warns_of_what_keeps_brokers_from_connecting() {
    let data = directory();
    let file = data.path().join("server.properties");
    for (key_store, host, warning) in [
        ("version-1.pem", "localhost", None),
        ("version-1.pem", "kafka", Some("must have the host of advertised.listeners")),
        (
            "version-1-foreign.pem",
            "localhost",
            Some("Put the CA of the certificate in ssl.truststore.location"),
        ),
        ("version-1-expired.pem", "localhost", Some("expired at")),
        ("sha512.pem", "localhost", Some("ECDSA with SHA-512")),
    ] {
        let keys = format!(
            "node.id=1\netcd.endpoints=embedded\nlisteners=SSL://127.0.0.1:9092\n\
             advertised.listeners=SSL://{host}:9092\nssl.keystore.location={}\nssl.truststore.location={}\n",
            fixture(key_store),
            fixture("ca.crt")
        );
        std::fs::write(&file, keys).unwrap();
        let warnings =
            run(&["config", "check", file.to_str().unwrap(), "-o", "json"]).json()["warnings"].to_string();
        assert_eq!(warnings.contains("handshake"), warning.is_some(), "{key_store}: {warnings}");
        assert!(warnings.contains(warning.unwrap_or_default()), "{key_store}: {warnings}");
    }
}

#[test]
fn certificate_of_another_authority_is_used_between_brokers_only_when_that_is_trusted() {
    let data = directory();
    let ssl = Ports::reserve();
    let own = Authority::new(data.path(), "ca").identity("broker");
    let trust = data.path().join("ca.pem");
    let broker = Broker::dev(&data.path().join("log"), &[]);
    let broker = with_tls(broker, &ssl, own.to_str().unwrap(), trust.to_str().unwrap()).started();
    replace(&own, &Authority::new(data.path(), "next").identity("foreign"));
    let (report, text) = reported(&broker, "broker_warnings", "certificate_not_reloaded");
    assert!(text.contains("with itself would fail") && report["warnings"].as_array().unwrap().len() == 1);
    replace(&trust, &data.path().join("next.pem"));
    eventually_blocking("the warning ends", || health(&broker)["warnings"] == serde_json::json!([]));
    let client = [("truststore", &trust), ("keystore", &own)];
    list_topics(&ssl, &client.map(|(store, path)| format!("ssl.{store}.location={}", path.display()))).ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_warns_before_the_certificates_for_etcd_expire() {
    let data = directory();
    let authority = Authority::new(data.path(), "ca");
    let now = date_time_ymd(1970, 1, 1) + Duration::from_millis(now_ms().try_into().unwrap());
    let with_days = |name, days: u32| authority.identity_with(name, |new| new.not_after = now + DAY * days);
    let [member, client] = [with_days("member", 3), with_days("client", 13)];
    let arguments = ["cert-file", "key-file"].map(|flag| format!("--{flag}={}", member.display())).to_vec();
    let Some(etcd) = or_skip(Etcd::start_with(Options { arguments, tls: true, ..Options::default() }).await)
    else {
        return;
    };

    let mut broker = Broker::on_etcd(&data.path().join("log"), &etcd.endpoint(), &[]);
    broker.add_settings(&[
        format!("etcd.tls.ca={}", data.path().join("ca.pem").display()),
        format!("etcd.tls.cert={}", client.with_extension("crt").display()),
        format!("etcd.tls.key={}", client.with_extension("key").display()),
    ]);
    broker.start();

    let (report, text) = reported(&broker, "broker_warnings", "certificate_expires");
    assert_eq!(report["healthy"], true, "{report}");
    let parts =
        ["CN=member expires in less than 3 days", "CN=client expires in less than 13 days", "etcd.tls.cert"];
    assert!(parts.iter().all(|part| text.contains(part)) && text.contains(&etcd.endpoint()), "{text}");
    let days =
        broker.metric(&format!("ketcd_certificate_days_left{{used_by=\"etcd at {}\"}}", etcd.endpoint()));
    assert!((2.0..3.0).contains(&days), "{days}");
}
