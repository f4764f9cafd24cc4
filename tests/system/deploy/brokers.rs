//! The broker accepts the configuration of each of its pods.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use ketcd::config::{BrokerConfig, LoadOptions, Mode, load};
use ketcd::resources::files::Files;
use serde_json::Value;

use crate::deploy::rendered::{OVERLAYS, entries, named, of_kind, overlay};

/// The values that Kubernetes sets for the fields that pods refer to.
fn field(path: &str, ordinal: u64) -> String {
    match path {
        "metadata.name" => format!("ketcd-{ordinal}"),
        "metadata.labels['apps.kubernetes.io/pod-index']" => ordinal.to_string(),
        "metadata.namespace" => "kafka".to_owned(),
        "spec.nodeName" => format!("node-{ordinal}"),
        "status.podIP" => format!("10.244.0.{ordinal}"),
        "status.hostIP" => format!("192.168.0.{ordinal}"),
        "metadata.labels['topology.kubernetes.io/zone']" => format!("zone-{ordinal}"),
        _ => panic!("a pod asks for {path}"),
    }
}

/// The environment of a broker's container.
fn environment(objects: &[Value], container: &Value, ordinal: u64) -> BTreeMap<String, String> {
    let mut environment = BTreeMap::new();
    for source in entries(&container["envFrom"]) {
        let map = named(objects, "ConfigMap", source["configMapRef"]["name"].as_str().unwrap());
        for (name, value) in map["data"].as_object().unwrap() {
            environment.insert(name.clone(), value.as_str().unwrap().to_owned());
        }
    }
    for variable in entries(&container["env"]) {
        let value = match &variable["value"] {
            Value::String(value) => value.replace("$$", "$"),
            _ if variable["valueFrom"]["secretKeyRef"]["key"] == "user" => "root".to_owned(),
            _ if variable["valueFrom"]["secretKeyRef"].is_object() => "secret".to_owned(),
            _ => field(variable["valueFrom"]["fieldRef"]["fieldPath"].as_str().unwrap(), ordinal),
        };
        environment.insert(variable["name"].as_str().unwrap().to_owned(), value);
    }
    environment
}

fn brokers(name: &str) -> Option<Vec<BrokerConfig>> {
    Some(brokers_of(name, &overlay(name)?))
}

/// The configuration of the brokers of an overlay. A key without effect is a mistake in `deploy/`, and so is
/// any warning but the one that the overlays with an open listener must get.
pub fn brokers_of(name: &str, objects: &[Value]) -> Vec<BrokerConfig> {
    let set = named(objects, "StatefulSet", "ketcd");
    let container = &set["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["args"], serde_json::json!(["broker"]));
    let secrets = Arc::new(|path: &Path| {
        let is_password = path.starts_with("/etc/ketcd/users");
        is_password.then(|| "secret".to_owned()).ok_or_else(|| std::io::ErrorKind::NotFound.into())
    });
    let configured = |ordinal| {
        let mut options = LoadOptions::from_process(Mode::Broker, secrets.clone());
        options.env = environment(objects, container, ordinal);
        let config = load(&options).unwrap_or_else(|errors| panic!("{name}: {errors:?}"));
        let of_open_listener: Vec<_> = config
            .warnings()
            .iter()
            .map(|one| one.to_string().contains("without TLS and authentication"))
            .collect();
        let is_open = ["external-nodeport", "external-loadbalancer"].contains(&name);
        assert_eq!(of_open_listener, vec![true; is_open.into()], "{name}: {:?}", config.warnings());
        assert!(config.without_effect().is_empty(), "{name}: {:?}", config.without_effect());
        config.broker().clone()
    };
    (0..set["spec"]["replicas"].as_u64().unwrap()).map(configured).collect()
}

#[test]
fn each_pod_has_its_own_broker_id_and_keeps_data_on_its_claim() {
    for name in OVERLAYS {
        let Some(brokers) = brokers(name) else { return };
        assert_eq!(brokers.len(), if name == "dev" { 1 } else { 3 });
        for (ordinal, broker) in (0..).zip(&brokers) {
            assert_eq!(broker.node_id.unwrap().get(), ordinal);
            assert_eq!(broker.rack, Some(format!("zone-{ordinal}")));
            assert_eq!(broker.node, Some(format!("node-{ordinal}")));
            assert!(broker.log_dirs.iter().all(|path| path.starts_with("/data")));
            let inside = &broker.advertised_listeners[0];
            assert_eq!(
                (inside.host.as_str(), inside.port),
                (format!("ketcd-{ordinal}.ketcd.kafka.svc").as_str(), 9092)
            );
        }
    }
}

#[test]
fn container_declares_all_ports_of_its_broker() {
    for name in OVERLAYS {
        let Some(brokers) = brokers(name) else { return };
        let Some(objects) = overlay(name) else { return };
        let container = &named(&objects, "StatefulSet", "ketcd")["spec"]["template"]["spec"]["containers"][0];
        let declared: BTreeSet<u64> =
            entries(&container["ports"]).iter().filter_map(|port| port["containerPort"].as_u64()).collect();
        let admin = brokers[0].admin_listen.unwrap();
        assert!(admin.ip().is_unspecified(), "the kubelet connects from outside");
        let mut bound: BTreeSet<u64> =
            brokers[0].listeners.iter().map(|listener| listener.port.into()).collect();
        bound.insert(admin.port().into());
        assert_eq!(declared, bound, "{name}");
    }
}

#[test]
fn node_port_selects_the_broker_that_advertises_it() {
    let Some(brokers) = brokers("external-nodeport") else { return };
    let Some(objects) = overlay("external-nodeport") else { return };
    for (ordinal, broker) in brokers.iter().enumerate() {
        let outside = &broker.advertised_listeners[1];
        assert_eq!(outside.host, format!("192.168.0.{ordinal}"), "the node of the pod");
        let service = named(&objects, "Service", &format!("ketcd-external-{ordinal}"));
        assert_eq!(service["spec"]["ports"][0]["nodePort"], outside.port);
    }
}

#[test]
fn load_balancer_has_the_host_name_that_its_broker_advertises() {
    let Some(brokers) = brokers("external-loadbalancer") else { return };
    let Some(objects) = overlay("external-loadbalancer") else { return };
    for (ordinal, broker) in brokers.iter().enumerate() {
        let outside = &broker.advertised_listeners[1];
        let service = named(&objects, "Service", &format!("ketcd-external-{ordinal}"));
        let names = &service["metadata"]["annotations"];
        assert_eq!(names["external-dns.alpha.kubernetes.io/hostname"], outside.host.as_str());
        assert_eq!(service["spec"]["ports"][0]["port"], outside.port);
    }
}

#[test]
fn route_leads_to_the_broker_that_advertises_its_name() {
    let Some(mut objects) = overlay("external-gateway") else { return };
    let is_brokers =
        |object: &&mut Value| object["kind"] == "StatefulSet" && object["metadata"]["name"] == "ketcd";
    objects.iter_mut().find(is_brokers).unwrap()["spec"]["replicas"] = 12.into();
    for (ordinal, broker) in brokers_of("external-gateway", &objects).iter().enumerate() {
        let outside = &broker.advertised_listeners[1];
        assert_eq!((outside.port, broker.listeners[1].port), (443, 9094));
        let route = of_kind(&objects, "TLSRoute")
            .into_iter()
            .find(|route| route["spec"]["hostnames"][0] == *outside.host);
        let service = route.unwrap()["spec"]["rules"][0]["backendRefs"][0]["name"].as_str().unwrap();
        let selector = &named(&objects, "Service", service)["spec"]["selector"];
        assert_eq!(selector["statefulset.kubernetes.io/pod-name"], format!("ketcd-{ordinal}"));
    }
}

#[test]
fn configuration_change_restarts_pods() {
    let Some(objects) = overlay("cluster") else { return };
    let maps = of_kind(&objects, "ConfigMap");
    let name = maps[0]["metadata"]["name"].as_str().unwrap();
    let hash = name.strip_prefix("ketcd-").expect("a hash of the content behind the name");
    assert!(hash.len() >= 8, "{name}");
    let annotations = &maps[0]["metadata"]["annotations"];
    assert_eq!(annotations["argocd.argoproj.io/sync-options"], "Prune=false");
    assert_eq!(annotations["kustomize.toolkit.fluxcd.io/prune"], "disabled");
}

#[test]
fn example_of_resources_is_mounted_where_brokers_read_it_and_has_no_errors() {
    let Some(brokers) = brokers("resources") else { return };
    let Some(objects) = overlay("resources") else { return };
    let container = &named(&objects, "StatefulSet", "ketcd")["spec"]["template"]["spec"]["containers"][0];
    let folder = brokers[0].resources_path.as_deref().unwrap();
    assert!(
        entries(&container["volumeMounts"])
            .iter()
            .any(|mount| mount["mountPath"] == folder.to_str().unwrap())
    );
    let mut files = Files::default();
    for (name, text) in named(&objects, "ConfigMap", "ketcd-resources")["data"].as_object().unwrap() {
        files.add_text(name, folder, text.as_str().unwrap().to_owned());
    }
    assert_eq!((files.errors, files.wanted.topics["orders"].partitions), (vec![], Some(6)));
}

#[test]
fn credentials_of_the_store_are_mounted_where_brokers_read_them() {
    let Some(brokers) = brokers("tiered") else { return };
    let Some(objects) = overlay("tiered") else { return };
    let container = &named(&objects, "StatefulSet", "ketcd")["spec"]["template"]["spec"]["containers"][0];
    let store = &brokers[0].store;
    let folder = store.credentials_file.as_deref().unwrap().parent().unwrap().to_str().unwrap();
    assert!(entries(&container["volumeMounts"]).iter().any(|mount| mount["mountPath"] == folder));
    assert!(store.url.is_some() && !store.instance_credentials, "{store:?}");
}
