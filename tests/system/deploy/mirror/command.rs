//! The container of the mirror runs as a process, between two brokers that each have TLS, SASL and a CA of
//! their own.

use std::path::{Path, PathBuf};

use harness::certificates::Authority;
use harness::{Broker, Ports, Process, directory, eventually_blocking, program};
use serde_json::Value;
use tempfile::TempDir;

use super::{GUARDED, NAME, container, objects_with, template};
use crate::deploy::monitoring::{get, metrics};
use crate::deploy::rendered::{entries, named};

/// Stands for the machine of a pod: a folder for each Secret, and the root below which they are mounted.
struct Node {
    secrets: TempDir,
    root: TempDir,
}

impl Node {
    /// Replaces the paths of the container in `text` by paths of this machine.
    fn localise(&self, text: &str) -> String {
        text.replace("/etc/ketcd", &format!("{}/etc/ketcd", self.root.path().display()))
    }

    fn secret(&self, name: &str) -> PathBuf {
        let folder = self.secrets.path().join(name);
        std::fs::create_dir_all(&folder).unwrap();
        folder
    }

    /// Writes a client file as the manual does, for a CA in the folder `trusted` of the container.
    fn write_client_file(&self, secret: &str, trusted: &str, password: &str) {
        let text = format!(
            "security.protocol=SASL_SSL\nssl.truststore.location={trusted}/ca.pem\n\
             sasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password={password}"
        );
        std::fs::write(self.secret(secret).join("client.properties"), self.localise(&text)).unwrap();
    }

    fn mount_secrets(&self, objects: &[Value]) {
        let volumes = entries(&template(objects)["spec"]["volumes"]);
        for mount in entries(&container(objects)["volumeMounts"]) {
            let volume = volumes.iter().find(|volume| volume["name"] == mount["name"]).unwrap();
            let path = self.localise(mount["mountPath"].as_str().unwrap());
            std::fs::create_dir_all(Path::new(&path).parent().unwrap()).unwrap();
            let secret = self.secret(volume["secret"]["secretName"].as_str().unwrap());
            std::os::unix::fs::symlink(secret, path).unwrap();
        }
    }

    /// Starts the container. `addresses` has each address of its arguments, and the one that replaces it.
    fn start(&self, container: &Value, addresses: &[(&str, String)]) -> Process {
        let argument = |argument: &Value| {
            let text = self.localise(&argument.as_str().unwrap().replace("$$", "$"));
            addresses.iter().fold(text, |text, (rendered, here)| text.replace(rendered, here))
        };
        let arguments: Vec<String> = entries(&container["args"]).iter().map(argument).collect();

        let mut process = Process::new("the mirror", program::path(), &arguments);
        for variable in entries(&container["env"]) {
            let value = self.localise(variable["value"].as_str().unwrap());
            process.set_environment(variable["name"].as_str().unwrap(), &value);
        }
        process.spawn();
        process
    }
}

/// Starts a broker with a second listener at `address`, which has TLS and SASL. `folder` gets its CA.
fn secured_broker(address: &str, folder: &Path, password: &str) -> Broker {
    let identity = Authority::new(folder, "ca").identity("broker");
    let data = directory();
    let mut broker = Broker::dev(data.path(), &[]).owning(data);
    broker.add_settings(&[
        format!("listeners=PLAINTEXT://{},SASL_SSL://{address}", broker.bootstrap()),
        format!("ssl.keystore.location={}", identity.display()),
        "sasl.enabled.mechanisms=SCRAM-SHA-512".to_owned(),
        format!("scram.initial.users=admin={password}"),
    ]);
    broker.started()
}

/// The metrics that the alerts of the mirror use, and that a response has no sample of.
fn missing_metrics<'a>(objects: &'a [Value], response: &str) -> Vec<&'a str> {
    let rules = entries(&named(objects, "PrometheusRule", NAME)["spec"]["groups"][0]["rules"]);
    let used = rules.iter().flat_map(|rule| metrics(rule["expr"].as_str().unwrap()));
    used.filter(|name| !response.lines().any(|line| line.split(['{', ' ']).next() == Some(name))).collect()
}

#[test]
fn container_copies_between_secured_clusters_and_serves_its_probes_and_the_metrics_of_its_alerts() {
    let mirror = "fromSecret: old, topics: ['orders.*$'], excludeTopics: [orders-test], groups: [billing], \
        excludeGroups: [audit], replicationFactor: 1";
    let Some(objects) = objects_with(mirror, GUARDED) else { return };
    let container = container(&objects);
    let [from, to, port] = [(); 3].map(|()| Ports::reserve());

    let node = Node { secrets: directory(), root: directory() };
    let source = secured_broker(&from.address(), &node.secret("old"), "of-the-source");
    let target = secured_broker(&to.address(), &node.secret("tls"), "of-the-target");
    node.write_client_file("old", "/etc/ketcd/source", "of-the-source");
    node.write_client_file("users", "/etc/ketcd/tls", "of-the-target");
    node.mount_secrets(&objects);

    for topic in ["other", "orders-test", "orders"] {
        source.run(&["topic", "create", topic]).ok();
    }
    source.run_with(&["topic", "produce", "orders"], "first\n").ok();

    let listener = format!("--metrics=:{}", container["ports"][0]["containerPort"]);
    let addresses = [
        ("old:9092", from.address()),
        ("ketcd-bootstrap.ketcd:9092", to.address()),
        (&listener, format!("--metrics={}", port.address())),
    ];
    let mut process = node.start(container, &addresses);

    eventually_blocking("the record is copied", || {
        assert_eq!(process.ended(), None);
        let listed = target.run(&["topic", "list", "-o", "plain"]).ok();
        let consume = ["topic", "consume", "orders", "--from", "start", "--exit-at-end"];
        listed.contains("orders") && target.run(&consume).stdout == "first\n"
    });
    let listed = target.run(&["topic", "list", "-o", "plain"]).ok();
    assert_eq!(listed.lines().count(), 1, "{listed}");

    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        let asked = &container[probe]["httpGet"];
        assert_eq!(asked["port"], container["ports"][0]["name"]);
        let response = get(&port.address(), asked["path"].as_str().unwrap());
        assert!(response.starts_with("HTTP/1.1 200"), "{probe}: {response}");
    }
    eventually_blocking("each metric of the alerts has a sample", || {
        let missing = missing_metrics(&objects, &get(&port.address(), "/metrics"));
        if missing.is_empty() { Ok(()) } else { Err(missing.join(", ")) }
    });

    assert!(process.stop().success());
}
