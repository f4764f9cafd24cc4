//! Tests the configuration of brokers that run in Kubernetes pods.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ketcd_base::types::BrokerId;
use parking_lot::Mutex;

use super::options;
use crate::*;

fn in_pod(env: &[(&str, &str)]) -> Config {
    load(&pod_options(env)).unwrap()
}

fn pod_options(env: &[(&str, &str)]) -> LoadOptions {
    let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    LoadOptions { env, ..options(Mode::Dev) }
}

fn addresses(advertised: &[AdvertisedListener]) -> Vec<String> {
    advertised.iter().map(|one| format!("{}://{}:{}", one.name, one.host, one.port)).collect()
}

#[test]
fn ordinal_is_node_id_only_if_configured() {
    let id = |env: &[(&str, &str)]| in_pod(env).broker().node_id;
    assert_eq!(id(&[("POD_INDEX", "2"), ("KETCD_NODE_ID", "{ordinal}")]), Some(BrokerId(2)));
    assert_eq!(id(&[("HOSTNAME", "kafka-3"), ("KETCD_NODE_ID", "{100+ordinal}")]), Some(BrokerId(103)));
    assert_eq!(id(&[("POD_INDEX", "2"), ("KUBERNETES_SERVICE_HOST", "10.0.0.1")]), None);
    let error = load(&pod_options(&[("HOSTNAME", "web"), ("KETCD_NODE_ID", "{ordinal}")])).unwrap_err();
    assert!(error.to_string().contains("node.id = \"{ordinal}\" needs the pod's number"), "{error}");
}

#[test]
fn only_pods_of_stateful_set_have_stable_names() {
    let pod = |env: &[(&str, &str)]| in_pod(env).broker().pod.clone();
    assert_eq!(pod(&[("POD_INDEX", "2"), ("POD_NAME", "kafka-2")]).as_deref(), Some("kafka-2"));
    assert_eq!(pod(&[("POD_INDEX", ""), ("POD_NAME", "kafka-5d8f-x2x4z")]), None);
}

#[test]
fn node_without_zone_has_no_rack_and_one_warning() {
    let config = in_pod(&[("ZONE", ""), ("KETCD_BROKER_RACK", "{zone}")]);
    assert_eq!(config.broker().rack, None);
    assert_eq!(config.warnings().len(), 1);
    assert!(config.warnings()[0].to_string().contains("broker.rack is empty"), "{:?}", config.warnings());
    let config = in_pod(&[("ZONE", "west-1a"), ("KETCD_BROKER_RACK", "{zone}")]);
    assert_eq!((config.broker().rack.as_deref(), config.warnings().len()), (Some("west-1a"), 0));
}

#[test]
fn node_is_that_of_the_pod_unless_it_is_configured() {
    let node = |env: &[(&str, &str)]| in_pod(env).broker().node.clone();
    let pod = [("POD_INDEX", "2"), ("NODE_NAME", "worker-2")];
    assert_eq!(node(&pod).as_deref(), Some("worker-2"));
    assert_eq!(
        node(&[pod[0], pod[1], ("KETCD_BROKER_NODE", "a-{node_name}")]).as_deref(),
        Some("a-worker-2")
    );
    assert_eq!(node(&pod[..1]), None);
    assert_eq!(node(&pod[1..]), None, "outside of a StatefulSet");
}

#[test]
fn open_listener_gets_a_warning_only_with_an_address_outside_of_kubernetes() {
    let warnings = |host: &str| {
        let config = in_pod(&[
            ("POD_INDEX", "1"),
            ("POD_NAME", "kafka-1"),
            ("POD_NAMESPACE", "shop"),
            ("POD_IP", "10.244.1.5"),
            ("HOST_IP", "192.0.2.1"),
            ("NODE_NAME", "worker-2"),
            ("KETCD_ADVERTISED_LISTENERS", &format!("PLAINTEXT://{host}:9092")),
        ]);
        config.warnings().iter().map(ToString::to_string).collect::<String>()
    };
    for inside in [
        "{pod}",
        "{pod}.brokers",
        "{pod}.brokers.shop",
        "{pod}.a.b.svc",
        "a.b.svc.cluster.local",
        "{pod_ip}",
        "localhost",
        "127.0.0.1",
    ] {
        assert_eq!(warnings(inside), "", "{inside}");
    }
    for outside in ["{host_ip}", "{node_name}", "{pod}.example.com", "example.com", "[2001:db8::1]"] {
        assert!(
            warnings(outside).contains("outside of Kubernetes, without TLS and authentication"),
            "{outside}"
        );
    }
}

#[test]
fn zone_can_come_from_one_file_per_node() {
    let mut options =
        pod_options(&[("NODE_NAME", "worker-2"), ("KETCD_BROKER_RACK", "${file:/etc/zones/{node_name}}")]);
    options.read = Arc::new(|path: &Path| match path.to_str() {
        Some("/etc/zones/worker-2") => Ok("west-1b\n".to_owned()),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    });
    assert_eq!(load(&options).unwrap().broker().rack.as_deref(), Some("west-1b"));
}

#[test]
fn load_balancer_addresses_are_read_again_from_files() {
    let files: Arc<Mutex<BTreeMap<PathBuf, String>>> = Arc::default();
    let put = |path: &str, text: &str| drop(files.lock().insert(path.into(), text.to_owned()));
    let mut options = pod_options(&[
        ("POD_NAME", "kafka-1"),
        ("KETCD_LISTENERS", "INTERNAL://:9092,EXTERNAL://:9094"),
        ("KETCD_LISTENER_SECURITY_PROTOCOL_MAP", "INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT"),
        ("KETCD_ADVERTISED_LISTENERS", "INTERNAL://{pod}:9092,EXTERNAL://${file:/addresses/{pod}}"),
    ]);
    options.read = {
        let files = Arc::clone(&files);
        Arc::new(move |path: &Path| {
            let found = files.lock().get(path).cloned();
            found.ok_or_else(|| std::io::ErrorKind::NotFound.into())
        })
    };
    let config = load(&options).unwrap();
    assert!(config.advertises_from_files());
    assert_eq!(addresses(&config.broker().advertised_listeners), ["INTERNAL://kafka-1:9092"]);
    let warning = config.warnings()[0].to_string();
    assert!(warning.contains("EXTERNAL://${file:/addresses/{pod}} is not advertised yet"), "{warning}");

    put("/addresses/kafka-1", "");
    assert_eq!(addresses(&config.advertised_now().unwrap()), ["INTERNAL://kafka-1:9092"]);
    put("/addresses/kafka-1", "lb-1.example.com:9094\n");
    let both = ["INTERNAL://kafka-1:9092", "EXTERNAL://lb-1.example.com:9094"];
    assert_eq!(addresses(&config.advertised_now().unwrap()), both);
    assert_eq!(addresses(&load(&options).unwrap().broker().advertised_listeners), both);
    put("/addresses/kafka-1", "lb-1.example.com");
    let error = config.advertised_now().unwrap_err().to_string();
    assert!(error.contains("it has no port"), "{error}");
}

#[test]
fn missing_file_of_only_advertised_address_is_an_error() {
    let error =
        load(&pod_options(&[("KETCD_ADVERTISED_LISTENERS", "PLAINTEXT://${file:/none}")])).unwrap_err();
    assert!(error.to_string().contains("names /none, which cannot be read"), "{error}");
}
