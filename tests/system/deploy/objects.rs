//! The objects are consistent: each name and label that one object refers to exists in another.

use std::path::Path;

use serde_json::Value;

use crate::deploy::rendered::{OVERLAYS, entries, of_kind, overlay};

pub fn selects(selector: &Value, labels: &Value) -> bool {
    let selector = selector.as_object().filter(|selector| !selector.is_empty()).expect("a selector");
    selector.iter().all(|(name, value)| labels[name] == *value)
}

/// The labels of a pod of this set, including those that Kubernetes adds.
fn labels_of_pod(set: &Value, ordinal: u64) -> Value {
    let mut labels = set["spec"]["template"]["metadata"]["labels"].clone();
    let name = format!("{}-{ordinal}", set["metadata"]["name"].as_str().unwrap());
    labels["statefulset.kubernetes.io/pod-name"] = name.into();
    labels
}

fn ports(set: &Value) -> Vec<&Value> {
    let containers = entries(&set["spec"]["template"]["spec"]["containers"]).iter();
    containers.flat_map(|container| entries(&container["ports"])).collect()
}

#[test]
fn each_service_selects_pods_that_have_its_port() {
    for name in OVERLAYS {
        let Some(objects) = overlay(name) else { return };
        let sets = of_kind(&objects, "StatefulSet");
        for service in of_kind(&objects, "Service") {
            let what = format!("{name}: {}", service["metadata"]["name"]);
            let selector = &service["spec"]["selector"];
            let selected = |set: &&&Value| {
                // Behind a gateway, brokers that are added later have their services already.
                (0..if name == "external-gateway" { 12 } else { set["spec"]["replicas"].as_u64().unwrap() })
                    .any(|n| selects(selector, &labels_of_pod(set, n)))
            };
            let found: Vec<_> = sets.iter().filter(selected).collect();
            assert_eq!(found.len(), 1, "{what} selects the pods of one set");
            for port in entries(&service["spec"]["ports"]) {
                let target = port.get("targetPort").unwrap_or(&port["port"]);
                let is_there = |open: &&Value| open["name"] == *target || open["containerPort"] == *target;
                assert!(ports(found[0]).iter().any(is_there), "{what}: no port {target}");
            }
        }
    }
}

#[test]
fn each_stateful_set_selects_only_its_pods_and_has_service_and_budget() {
    for name in OVERLAYS {
        let Some(objects) = overlay(name) else { return };
        for set in of_kind(&objects, "StatefulSet") {
            let labels = labels_of_pod(set, 0);
            assert!(selects(&set["spec"]["selector"]["matchLabels"], &labels), "{name}: {set}");
            let service = of_kind(&objects, "Service")
                .into_iter()
                .find(|service| service["metadata"]["name"] == set["spec"]["serviceName"])
                .expect("the service that names the pods");
            assert_eq!(service["spec"]["clusterIP"], "None");
            assert!(selects(&service["spec"]["selector"], &labels), "{name}: {service}");
            let budgets = of_kind(&objects, "PodDisruptionBudget");
            let covers = |budget: &&&Value| selects(&budget["spec"]["selector"]["matchLabels"], &labels);
            assert_eq!(
                budgets.iter().filter(covers).count(),
                1,
                "{name}: one budget, more would block every drain"
            );
        }
    }
}

#[test]
fn each_probe_uses_a_port_of_its_container() {
    for name in OVERLAYS {
        let Some(objects) = overlay(name) else { return };
        for set in of_kind(&objects, "StatefulSet") {
            for container in entries(&set["spec"]["template"]["spec"]["containers"]) {
                for (probe, path) in [("readinessProbe", "/readyz"), ("livenessProbe", "/livez")] {
                    let asked = &container[probe]["httpGet"];
                    assert_eq!(asked["path"], path, "{name}: {probe}");
                    assert!(ports(set).iter().any(|port| port["name"] == asked["port"]), "{name}: {asked}");
                }
            }
        }
    }
}

/// `kubectl delete -k` deletes each object that an overlay lists.
#[test]
fn no_overlay_lists_an_object_that_holds_data() {
    for folder in std::fs::read_dir("deploy/kubernetes/overlays").unwrap() {
        let name = folder.unwrap().file_name().into_string().unwrap();
        let Some(objects) = overlay(&name) else { return };
        for kind in ["Namespace", "PersistentVolumeClaim", "PersistentVolume"] {
            assert!(of_kind(&objects, kind).is_empty(), "{name} lists a {kind}");
        }
        for set in of_kind(&objects, "StatefulSet") {
            assert_eq!(
                set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"], "Retain",
                "{name}"
            );
        }
    }
}

/// These folders listed a namespace or a claim in 0.7.0. If one came back without that object, an unchanged
/// `kubectl apply --prune` would delete it.
#[test]
fn names_that_once_listed_data_stay_unused() {
    for folder in ["overlays/production", "overlays/backup", "components/backup"] {
        assert!(!Path::new("deploy/kubernetes").join(folder).exists(), "{folder}");
    }
}
