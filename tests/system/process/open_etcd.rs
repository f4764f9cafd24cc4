//! A broker with logins or ACLs does not start on an etcd that serves everybody.

use std::path::Path;

use harness::certificates::Authority;
use harness::etcd::{Host, Options, Release};
use harness::program::ketcd;
use harness::{Broker, Etcd, client, directory, eventually};

use crate::process::or_skip;

const ACLS: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];
const CREATES_LOGIN: [&str; 3] = ["etcd.login.create=true", "etcd.user=root", "etcd.password=secret"];
const REFUSAL: &str = "serves clients that have neither a password nor a certificate";

/// An etcd with TLS, whose files are in `folder`.
async fn start(folder: &Path, needs_certificate: bool, options: Options) -> Option<Etcd> {
    let identity = Authority::new(folder, "ca").identity("one");
    let mut arguments =
        ["cert-file", "key-file"].map(|flag| format!("--{flag}={}", identity.display())).to_vec();
    if needs_certificate {
        arguments.push("--client-cert-auth".to_owned());
        arguments.push(format!("--trusted-ca-file={}/ca.pem", folder.display()));
    }
    or_skip(Etcd::start_with(Options { arguments, tls: true, ..options }).await)
}

/// Restarts a member without its demand for a client certificate.
async fn open_member(etcd: &mut Etcd, number: usize) {
    let member = etcd.member(number);
    member.kill();
    member.arguments.retain(|it| it != "--client-cert-auth" && !it.starts_with("--trusted-ca-file"));
    member.spawn();
    etcd.until_it_answers().await;
}

/// The settings of a broker that has a client certificate for etcd.
fn tls(folder: &Path) -> [String; 3] {
    [("ca", "ca.pem"), ("cert", "one.crt"), ("key", "one.key")]
        .map(|(key, file)| format!("etcd.tls.{key}={}", folder.join(file).display()))
}

fn broker(folder: &Path, name: &str, etcd: &Etcd, settings: &[&str]) -> Broker {
    let mut broker = Broker::on_etcd(&folder.join(name), &etcd.endpoint(), settings);
    broker.add_settings(&tls(folder));
    broker
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_etcd_is_refused_unless_it_is_allowed_or_the_broker_closes_it() {
    let folder = directory();
    let folder = folder.path();
    let Some(etcd) = start(folder, false, Options::default()).await else { return };

    for (name, id) in [("automatic", &[][..]), ("fixed", &["node.id=1"])] {
        let output = broker(folder, name, &etcd, &[&ACLS[..], id].concat()).fails_to_start(78);
        assert!(output.contains(REFUSAL) && output.contains("etcd.insecure=true"), "{output}");
    }
    assert!(broker(folder, "without-acls", &etcd, &[]).started().stop().success());

    let mut allowed =
        broker(folder, "allowed", &etcd, &[&ACLS[..], &["etcd.insecure=true"]].concat()).started();
    // While another broker is registered, `etcd.login.create` leaves etcd open.
    let mut closing = broker(folder, "closing", &etcd, &[&ACLS[..], &CREATES_LOGIN].concat());
    assert!(closing.fails_to_start(78).contains(REFUSAL));
    assert!(allowed.stop().success());
    closing.start();
    client::create_topic(&closing.bootstrap(), "orders", 1, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_waits_for_the_answer_and_a_running_broker_only_reports() {
    for release in [Release::Debian, Release::Current] {
        let folder = directory();
        let folder = folder.path();
        let Some(mut etcd) = start(folder, true, Options { release, ..Options::default() }).await else {
            return;
        };
        let mut broker = broker(folder, "log", &etcd, &[&ACLS[..], &["node.id=1"]].concat());

        etcd.kill();
        broker.spawn();
        broker.wait_for_line(0, "the start waits for it");
        etcd.restart().await;
        broker.wait_until_it_serves(0);
        assert!(!broker.run(&["cluster", "health"]).stdout.contains("authentication off"));

        open_member(&mut etcd, 0).await;
        eventually("health reports the open etcd", async || {
            let health = broker.run(&["cluster", "health"]).stdout;
            health.contains("etcd has authentication off").then_some(()).ok_or(health)
        })
        .await;
        client::create_topic(&broker.bootstrap(), "orders", 1, &[]).await;

        broker.stop();
        assert!(broker.fails_to_start(78).contains(REFUSAL));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_open_member_is_refused_and_one_that_is_down_is_not() {
    let folder = directory();
    let folder = folder.path();
    let three = Options { hosts: vec![Host::default(); 3], ..Options::default() };
    let Some(mut etcd) = start(folder, true, three).await else { return };
    let mut broker = broker(folder, "log", &etcd, &ACLS);

    etcd.member(2).kill();
    broker.start();
    assert!(broker.stop().success());

    etcd.member(2).spawn();
    open_member(&mut etcd, 2).await;
    let open = etcd.endpoint().rsplit(',').next().unwrap().to_owned();
    let ca = folder.join("ca.pem").display().to_string();
    eventually("the member serves reads", async || {
        ketcd(&["meta", "get", "--cluster", "ketcd", "--etcd", &open, "--ca", &ca]).0 == 0
    })
    .await;
    assert!(broker.fails_to_start(78).contains(&format!("{open} {REFUSAL}")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_of_an_adoption_makes_the_same_test() {
    let folder = directory();
    let folder = folder.path();
    let Some(mut etcd) = start(folder, true, Options::default()).await else { return };
    let file = folder.join("server.properties").display().to_string();
    let kafka = format!("process.roles=broker\nlog.dirs={}/none\n{}\n", folder.display(), ACLS.join("\n"));
    std::fs::write(&file, kafka).unwrap();
    let settings = [&tls(folder)[..], &[format!("etcd.endpoints={}", etcd.endpoint())]].concat();
    let check = |more: &[&str]| {
        let mut arguments = vec!["adopt", "--check", "--kafka-config", &file, "--config", &file];
        let all = settings.iter().map(String::as_str).chain(more.iter().copied());
        arguments.extend(all.flat_map(|setting| ["--set", setting]));
        ketcd(&arguments)
    };
    let passes = |more: &[&str]| {
        let (code, output) = check(more);
        (code == 0 && !output.contains("cannot be reached")).then_some(()).ok_or(output)
    };

    eventually("the check passes", async || passes(&[])).await;
    open_member(&mut etcd, 0).await;
    eventually("the check refuses", async || {
        let (code, output) = check(&[]);
        (code == 78 && output.contains(REFUSAL)).then_some(()).ok_or(output)
    })
    .await;
    passes(&["etcd.insecure=true"]).unwrap();
    passes(&CREATES_LOGIN).unwrap();
    assert!(check(&[]).1.contains(REFUSAL), "the check must not create the login");
}

#[test]
fn check_of_a_file_finds_a_broker_that_has_no_login_for_etcd() {
    let folder = directory();
    let file = folder.path().join("server.properties");
    for (line, is_found) in
        [("", true), ("etcd.insecure=true", false), ("etcd.user=a\netcd.password=b", false)]
    {
        std::fs::write(&file, format!("etcd.endpoints=https://127.0.0.1:1\n{}\n{line}", ACLS[0])).unwrap();
        let (_, output) = ketcd(&["config", "check", file.to_str().unwrap()]);
        assert_eq!(output.contains("has no login for etcd"), is_found, "{output}");
    }
}
