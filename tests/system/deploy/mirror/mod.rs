//! The Deployment in which the chart runs `ketcd mirror run`.

mod command;

use serde_json::{Value, json};

use crate::deploy::monitoring::test_alerts;
use crate::deploy::objects::selects;
use crate::deploy::rendered::{entries, named, of_kind};
use crate::deploy::values::with_values;

const NAME: &str = "ketcd-mirror";

const GUARDED: &str = "monitoring: {enabled: true}, networkPolicy: {enabled: true}, \
    security: {tlsSecret: tls, usersSecret: users}, config: {etcd.insecure: true, admin.tls: true}";

/// The objects with an enabled mirror that has more values, and with `others` beside it.
fn objects_with(mirror: &str, others: &str) -> Option<Vec<Value>> {
    let values = format!("{{mirror: {{enabled: true, from: 'old:9092', {mirror}}}, {others}}}");
    with_values(&values).map(Result::unwrap)
}

fn template(objects: &[Value]) -> &Value {
    &named(objects, "Deployment", NAME)["spec"]["template"]
}

fn container(objects: &[Value]) -> &Value {
    &template(objects)["spec"]["containers"][0]
}

#[test]
fn mirror_is_off_by_default_and_changes_no_other_object() {
    let Some(mut objects) = objects_with("", GUARDED) else { return };
    objects.retain(|object| object["metadata"]["name"] != NAME);

    for off in ["", "mirror: {enabled: 'false'}", "mirror: null"] {
        assert_eq!(with_values(&format!("{{{GUARDED}, {off}}}")).unwrap().unwrap(), objects, "{off}");
    }
}

#[test]
fn values_become_the_arguments_of_the_command() {
    let mirror = "fromSecret: old, topics: ['a.*', 'b{1,2}$'], excludeTopics: ['-x'], groups: [g], \
        excludeGroups: [h], replicationFactor: '2'";
    let listeners = "listeners: [{name: a, port: 9093, type: internal}, {name: b, port: 1, type: internal}]";
    let Some(objects) = objects_with(mirror, listeners) else { return };

    let expected = json!([
        "mirror",
        "run",
        "-b",
        "ketcd-bootstrap.ketcd:9093",
        "--metrics=:9192",
        "--from=old:9092",
        "--from-config=/etc/ketcd/source/client.properties",
        "--exclude-groups=h",
        "--exclude-topics=-x",
        "--groups=g",
        "--topics=a.*",
        "--topics=b{1,2}$$",
        "--replication-factor=2",
    ]);
    assert_eq!(container(&objects)["args"], expected);
    assert_eq!(named(&objects, "Service", "ketcd-bootstrap")["spec"]["ports"][0]["port"], 9093);
}

#[test]
fn nothing_takes_the_pod_of_the_mirror_for_a_broker_or_a_member_of_etcd() {
    let Some(objects) = objects_with("", "spreadOverZones: true, extraBootstrapService: old") else { return };
    let labels = &template(&objects)["metadata"]["labels"];

    let mut selectors: Vec<&Value> = Vec::new();
    selectors.extend(of_kind(&objects, "Service").iter().map(|service| &service["spec"]["selector"]));
    for object in [of_kind(&objects, "PodDisruptionBudget"), of_kind(&objects, "StatefulSet")].concat() {
        selectors.push(&object["spec"]["selector"]["matchLabels"]);
        let constraints = entries(&object["spec"]["template"]["spec"]["topologySpreadConstraints"]);
        selectors.extend(constraints.iter().map(|spread| &spread["labelSelector"]["matchLabels"]));
    }

    for selector in selectors {
        assert!(!selects(selector, labels), "{selector}");
    }
    assert!(selects(&named(&objects, "Deployment", NAME)["spec"]["selector"]["matchLabels"], labels));
    assert_ne!(container(&objects)["name"], "ketcd", "the alerts take that container for a broker");
}

#[test]
fn mirror_is_hardened_like_the_brokers_and_has_its_own_affinity_and_resources() {
    let mirror = "affinity: {podAffinity: {}}, resources: {limits: {memory: 1Gi}}";
    let others = "affinity: {nodeAffinity: {}}, priorityClassName: high, \
        podSecurityContext: {fsGroup: null}, extraEnv: [{name: TZ, value: UTC}], \
        extraVolumes: [{name: own, secret: {secretName: own}}], \
        extraVolumeMounts: [{name: own, mountPath: /own}, {name: data, mountPath: /more}]";
    let Some(objects) = objects_with(mirror, others) else { return };
    let pod = &template(&objects)["spec"];
    let container = container(&objects);
    let broker = &named(&objects, "StatefulSet", "ketcd")["spec"]["template"]["spec"];

    for field in ["securityContext", "automountServiceAccountToken", "priorityClassName", "volumes"] {
        assert_eq!(pod[field], broker[field], "{field}");
    }
    assert_eq!(container["securityContext"], broker["containers"][0]["securityContext"]);

    assert_eq!(pod["affinity"], json!({"podAffinity": {}}));
    assert_eq!(container["resources"]["limits"]["memory"], "1Gi");
    assert_eq!(container["env"], json!([{"name": "TZ", "value": "UTC"}]));
    assert_eq!(container["volumeMounts"], json!([{"name": "own", "mountPath": "/own"}]));
}

#[test]
fn mirror_reaches_the_brokers_and_only_prometheus_reaches_the_mirror() {
    let Some(objects) = objects_with("", GUARDED) else { return };
    let labels = &template(&objects)["metadata"]["labels"];
    let port = &container(&objects)["ports"][0]["name"];

    let monitor = &named(&objects, "PodMonitor", "ketcd")["spec"];
    assert!(selects(&monitor["selector"]["matchLabels"], labels));
    assert!(
        entries(&monitor["podMetricsEndpoints"]).contains(&json!({"port": port})),
        "without TLS or token"
    );

    let of_brokers = &named(&objects, "NetworkPolicy", "ketcd")["spec"]["ingress"];
    assert_eq!(of_brokers[0], json!({"ports": [{"port": "internal"}]}), "every pod may connect");

    let own = &named(&objects, "NetworkPolicy", NAME)["spec"];
    assert!(selects(&own["podSelector"]["matchLabels"], labels));
    assert_eq!(own["policyTypes"], json!(["Ingress"]));
    assert_eq!(own["ingress"], json!([{"from": of_brokers[1]["from"], "ports": [{"port": port}]}]));
}

#[test]
fn alerts_fire_for_a_mirror_that_is_down_stopped_behind_or_has_lost_offsets() {
    let Some(objects) = objects_with("", GUARDED) else { return };
    test_alerts(&objects, NAME, "tests/system/deploy/mirror/alerts.yaml");
}
