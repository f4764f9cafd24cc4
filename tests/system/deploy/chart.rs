//! The chart and the overlays generate the same objects.

use serde_json::{Value, json};

use crate::deploy::rendered::{OVERLAYS, chart, example, overlay};

/// Sorts lists of ports and the like: kustomize puts entries of patches first.
fn sort_lists(value: &mut Value) {
    match value {
        Value::Array(entries) => {
            entries.iter_mut().for_each(sort_lists);
            if entries.iter().all(Value::is_object) {
                entries.sort_by_key(Value::to_string);
            }
        }
        Value::Object(fields) => fields.values_mut().for_each(sort_lists),
        _ => {}
    }
}

/// Removes the protocols of listeners that do not exist: with kustomize, each listener that a component may
/// add has one.
fn remove_unused_protocols(data: &mut Value) {
    let listeners = data["KETCD_LISTENERS"].as_str().unwrap().to_owned();
    let names: Vec<_> = listeners.split(',').filter_map(|listener| listener.split("://").next()).collect();
    let protocols = data["KETCD_LISTENER_SECURITY_PROTOCOL_MAP"].as_str().unwrap();
    let is_used = |entry: &&str| entry.split(':').next().is_some_and(|name| names.contains(&name));
    let used = protocols.split(',').filter(is_used).collect::<Vec<_>>().join(",");
    data["KETCD_LISTENER_SECURITY_PROTOCOL_MAP"] = used.into();
}

/// Moves the brokers' configuration from the ConfigMap of kustomize to the variables of the pods, where the
/// chart has it. Kubernetes replaces `$$` in variables by `$`.
fn inline_configuration(objects: &mut Vec<Value>) {
    let is_configuration =
        |object: &Value| object["kind"] == "ConfigMap" && object["data"]["KETCD_LISTENERS"].is_string();
    let Some(position) = objects.iter().position(is_configuration) else { return };
    let mut data = objects.remove(position)["data"].take();
    remove_unused_protocols(&mut data);
    for object in objects {
        let pod =
            if object["kind"] == "CronJob" { "/spec/jobTemplate/spec/template" } else { "/spec/template" };
        let Some(container) = object.pointer_mut(&format!("{pod}/spec/containers/0")) else { continue };
        if container.as_object_mut().unwrap().remove("envFrom").is_some() {
            let variable = |(name, value): (&String, &Value)| {
                let value = value.as_str().unwrap().replace('$', "$$");
                json!({"name": name, "value": value})
            };
            container["env"].as_array_mut().unwrap().extend(data.as_object().unwrap().iter().map(variable));
        }
    }
}

/// The objects by kind and name, without expected differences: the place of the brokers' configuration; helm
/// lists the claim of the backups, binds it with a job, and names its brokers in the first alert.
fn comparable(mut objects: Vec<Value>) -> Vec<Value> {
    inline_configuration(&mut objects);
    objects.retain(|object| !["PersistentVolumeClaim", "Job"].iter().any(|kind| object["kind"] == *kind));
    for object in &mut objects {
        object["metadata"].as_object_mut().unwrap().remove("namespace");
        // The default type of services.
        if object["kind"] == "Service" && object["spec"].get("type").is_none() {
            object["spec"]["type"] = "ClusterIP".into();
        }
        if object["kind"] == "PrometheusRule" {
            object["spec"]["groups"][0]["rules"][0]["expr"].take();
        }
        sort_lists(object);
    }
    objects.sort_by_key(|object| (object["kind"].to_string(), object["metadata"]["name"].to_string()));
    objects
}

#[test]
fn chart_and_overlays_generate_same_objects() {
    for name in OVERLAYS {
        let Some(objects) = overlay(name) else { return };
        let Some(from_chart) = chart(&example(name)) else { return };
        let ours = comparable(objects);
        let charts = comparable(from_chart.unwrap());
        let names = |objects: &[Value]| -> Vec<String> {
            objects
                .iter()
                .map(|object| format!("{} {}", object["kind"], object["metadata"]["name"]))
                .collect()
        };
        assert_eq!(names(&ours), names(&charts), "{name}");
        for (one, other) in ours.iter().zip(&charts) {
            let text = |object: &Value| serde_json::to_string_pretty(object).unwrap();
            let one = text(one);
            let other = text(other);
            let difference = one.lines().zip(other.lines()).find(|(one, other)| one != other);
            assert!(one == other, "{name}: {difference:?} in\n{one}\n{other}");
        }
    }
}
