//! The pod that `deploy/adopt.sh check` renders from the chart, to try an adoption while Kafka runs.

use serde_json::{Value, json};

use crate::deploy::rendered::{entries, named, of_kind};
use crate::deploy::values::with_values;

const CHECKER: &str = "ketcd-adopt-check";

const VALUES: &str = "
podSecurityContext: {runAsUser: 1001, fsGroup: 0}
priorityClassName: high
security: {tlsSecret: tls, usersSecret: users}
config: {etcd.insecure: true}
resourceFiles: {topics.yaml: 'topics: {}'}
extraVolumes: [{name: own, secret: {secretName: own}}]
extraVolumeMounts: [{name: own, mountPath: /own}]
listeners:
  - {name: internal, port: 9092, type: internal}
  - {name: external, port: 9094, type: nodeport, configuration: {bootstrap: {nodePort: 31091}}}
";

/// Renders the chart as the script does for the second of three brokers, with `more` fields of `adopt.check`.
fn objects_with(more: &str) -> Option<Vec<Value>> {
    let values = format!("{VALUES}adopt: {{enabled: true, check: {{brokers: 3, ordinal: 1, {more}}}}}");
    with_values(&values).map(Result::unwrap)
}

#[test]
fn checking_pod_has_the_container_of_the_adoption_and_the_name_of_the_broker() {
    let Some(objects) = objects_with("withoutBrokers: '4,5'") else { return };
    let checker = &named(&objects, "Pod", CHECKER)["spec"];
    let broker = &named(&objects, "StatefulSet", "ketcd")["spec"]["template"]["spec"];

    let mut expected = broker["initContainers"][0].clone();
    expected["args"].as_array_mut().unwrap().extend(["--check", "--without-broker", "4,5"].map(Value::from));
    expected["volumeMounts"][0]["readOnly"] = true.into();
    expected["resources"]["requests"] = json!({"cpu": "10m", "memory": "64Mi"});
    for (name, value) in [("POD_NAME", "ketcd-1"), ("POD_INDEX", "1")] {
        let variables = expected["env"].as_array_mut().unwrap();
        let variable = variables.iter_mut().find(|variable| variable["name"] == name).unwrap();
        *variable = json!({"name": name, "value": value});
    }

    assert_eq!(checker["containers"], json!([expected]));
    assert_eq!(checker["securityContext"], broker["securityContext"]);
}

#[test]
fn checking_pod_has_the_volumes_of_the_broker_and_a_config_map_of_its_own() {
    let Some(objects) = objects_with("") else { return };
    let volumes = entries(&named(&objects, "Pod", CHECKER)["spec"]["volumes"]);
    let of_broker = &named(&objects, "StatefulSet", "ketcd")["spec"]["template"]["spec"]["volumes"];

    assert_eq!(volumes[0], json!({"name": "data", "emptyDir": {}}));
    assert_eq!(json!(volumes[1..]).to_string(), of_broker.to_string().replace("ketcd-resources", CHECKER));
    assert_eq!(
        named(&objects, "ConfigMap", CHECKER)["data"],
        named(&objects, "ConfigMap", "ketcd-resources")["data"]
    );
}

#[test]
fn checking_pod_cannot_change_or_evict_kafka_and_gets_no_clients() {
    let Some(objects) = objects_with("claim: kafka-1, node: node-2") else { return };
    let checker = named(&objects, "Pod", CHECKER);

    let claim = &checker["spec"]["volumes"][0]["persistentVolumeClaim"];
    assert_eq!(claim, &json!({"claimName": "kafka-1", "readOnly": true}));
    assert!(checker["spec"]["affinity"].to_string().contains("node-2"));
    assert!(checker["spec"]["priorityClassName"].is_null());

    for service in of_kind(&objects, "Service") {
        let mut selector = service["spec"]["selector"].as_object().unwrap().iter();
        assert!(selector.any(|(key, value)| checker["metadata"]["labels"][key] != *value), "{service}");
    }
}

#[test]
fn check_refuses_values_that_would_leave_a_volume_unadopted() {
    for (adopt, reason) in [
        ("{enabled: false, check: {brokers: 3, ordinal: 0}}", "would not adopt"),
        ("{enabled: true, check: {brokers: 4, ordinal: 0}}", "needs replicas: 4"),
    ] {
        let Some(rendered) = with_values(&format!("{VALUES}adopt: {adopt}")) else { return };
        let error = rendered.expect_err(adopt);
        assert!(error.contains(reason), "{adopt}: {error}");
    }
}
