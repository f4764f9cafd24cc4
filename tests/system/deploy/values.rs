//! What the values of the chart do.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};

use crate::deploy::brokers::brokers_of;
use crate::deploy::rendered::{
    CHART, OVERLAYS, chart, chart_in, entries, example, named, notes, of_kind, release_of,
};

/// Renders the chart with these values.
pub fn with_values(values: &str) -> Option<Result<Vec<Value>, String>> {
    let folder = harness::directory();
    let file = folder.path().join("values.yaml");
    std::fs::write(&file, values).unwrap();
    chart(&file)
}

/// The value of a variable in the template of the brokers' pods.
fn variable<'a>(objects: &'a [Value], name: &str) -> &'a Value {
    let pod = &named(objects, "StatefulSet", "ketcd")["spec"]["template"]["spec"];
    let variables = entries(&pod["containers"][0]["env"]);
    let found = variables.iter().find(|variable| variable["name"] == name);
    &found.unwrap_or_else(|| panic!("no variable {name}"))["value"]
}

#[test]
fn helm_refuses_values_that_broker_would_refuse() {
    for (values, reason) in [
        ("config: {log.retention.hour: 3}", "log.retention.hour"),
        ("config: {min.insync.replicas: many}", "min.insync.replicas"),
        ("listeners: [{name: internal, port: 9092, type: route}]", "type"),
        ("config: {log.retention.hours: zwei}", "log.retention.hours"),
        ("config: {log.segment.bytes: 3 large}", "log.segment.bytes"),
        ("tiered: {url: 's3://key:secret@bucket'}", "url"),
        ("replica: 3", "replica"),
        ("mirror: {enabled: true}", "mirror.from"),
        ("mirror: {topics: orders}", "topics"),
        ("mirror: {replicationFactor: 0}", "replicationFactor"),
        ("adopt: {enabled: true}", "Kafka's user and group"),
        ("extraBootstrapService: ketcd", "has a Service ketcd"),
        ("replicas: three", "replicas"),
        ("{replicas: '2', etcd: {type: embedded}}", "replicas"),
        ("config: {min.insync.replicas: '0'}", "min.insync.replicas"),
        ("config: {admin.tls: 'yes'}", "admin.tls"),
        ("config: {listener.name.internal.ssl.client.aut: required}", "ssl.client.aut"),
        ("fullnameOverride: My_Kafka", "fullnameOverride"),
        ("nameOverride: a-name-that-leaves-no-room-for-listeners", "more than 41 characters"),
        (
            "listeners: [{name: a, port: 1, type: internal}, {name: a, port: 2, type: internal}]",
            "name a is taken",
        ),
        ("listeners: [{name: a, port: 9192, type: internal}]", "port 9192 is taken"),
        (
            "listeners: [{name: a, port: 1, type: gateway, configuration: {bootstrap: {host: b.example.com}, \
             advertisedHostTemplate: 'b{ordinal}.example.com', gateway: {className: traefik}}}]",
            "needs security.tlsSecret",
        ),
        // The etcd of the chart has no TLS.
        ("security: {tlsSecret: tls, usersSecret: users}", "etcd.type=external"),
    ] {
        let Some(rendered) = with_values(values) else { return };
        let error = rendered.expect_err(values);
        assert!(error.contains(reason), "{values}: {error}");
    }
}

#[test]
fn adoption_has_the_settings_and_the_mount_of_the_broker() {
    let values =
        "{adopt: {enabled: 'true'}, podSecurityContext: {fsGroup: 0}, config: {node.id: '{100+ordinal}'}}";
    let Some(rendered) = with_values(values) else { return };
    let objects = rendered.unwrap();
    assert_eq!(variable(&objects, "KETCD_NODE_ID"), "{100+ordinal}");

    let pod = &named(&objects, "StatefulSet", "ketcd")["spec"]["template"]["spec"];
    let [adoption, broker] = ["initContainers", "containers"].map(|kind| &pod[kind][0]);
    assert_eq!(adoption["env"], broker["env"]);
    assert_eq!(adoption["volumeMounts"][0], broker["volumeMounts"][0]);
    assert_eq!(pod["securityContext"]["fsGroup"], 0);
}

#[test]
fn security_works_with_bundled_etcd_if_the_user_allows_it() {
    let values = "{security: {tlsSecret: tls, usersSecret: users}, config: {etcd.insecure: true}}";
    let Some(rendered) = with_values(values) else { return };
    assert_eq!(variable(&rendered.unwrap(), "KETCD_ETCD_INSECURE"), "true");
}

#[test]
fn values_of_user_reach_broker_unchanged() {
    let values =
        "config: {log.segment.bytes: 1073741824, log.retention.ms: 7d, auto.replica.rebalance.enable: false}";
    let Some(rendered) = with_values(values) else { return };
    let objects = rendered.unwrap();
    assert_eq!(variable(&objects, "KETCD_LOG_SEGMENT_BYTES"), "1073741824");
    assert_eq!(variable(&objects, "KETCD_LOG_RETENTION_MS"), "7d");
    assert_eq!(variable(&objects, "KETCD_AUTO_REPLICA_REBALANCE_ENABLE"), "false");
}

#[test]
fn all_pods_and_objects_get_placement_labels_and_annotations() {
    let values = "{imagePullSecrets: [{name: registry}], nodeSelector: {pool: kafka}, tolerations: \
        [{key: kafka, operator: Exists}], labels: {team: a}, annotations: {owner: b}, podAnnotations: \
        {mesh: 'no'}, backup: {enabled: true}, monitoring: {enabled: true, labels: {release: prom}}, \
        networkPolicy: {enabled: true}, mirror: {enabled: true, from: 'old:9092'}}";
    let Some(rendered) = with_values(values) else { return };
    let objects = rendered.unwrap();
    let mut pods = 0;
    for object in &objects {
        assert_eq!(object["metadata"]["labels"]["team"], "a", "{object}");
        assert_eq!(object["metadata"]["annotations"]["owner"], "b", "{object}");
        let Some(pod) =
            object.pointer("/spec/template").or(object.pointer("/spec/jobTemplate/spec/template"))
        else {
            continue;
        };
        assert_eq!(pod["metadata"]["labels"]["team"], "a", "{pod}");
        assert_eq!(pod["metadata"]["annotations"]["mesh"], "no", "{pod}");
        assert_eq!(pod["spec"]["imagePullSecrets"][0]["name"], "registry", "{pod}");
        assert_eq!(pod["spec"]["nodeSelector"]["pool"], "kafka", "{pod}");
        assert_eq!(pod["spec"]["tolerations"][0]["key"], "kafka", "{pod}");
        pods += 1;
    }
    assert_eq!(pods, 6);
    for kind in ["PodMonitor", "PrometheusRule"] {
        assert_eq!(named(&objects, kind, "ketcd")["metadata"]["labels"]["release"], "prom");
    }
}

/// `kubectl rollout undo` restores the template of the pods and nothing else.
#[test]
fn configuration_change_only_changes_the_template_of_the_pods() {
    let objects =
        |hours: u32| Some(with_values(&format!("config: {{log.retention.hours: {hours}}}"))?.unwrap());
    let Some(mut before) = objects(1) else { return };
    let Some(after) = objects(2) else { return };
    assert_eq!(variable(&after, "KETCD_LOG_RETENTION_HOURS"), "2");
    let is_brokers =
        |object: &Value| object["kind"] == "StatefulSet" && object["metadata"]["name"] == "ketcd";
    let brokers = before.iter().position(is_brokers).unwrap();
    assert_ne!(before, after);
    before[brokers]["spec"]["template"] = after[brokers]["spec"]["template"].clone();
    assert_eq!(before, after);
}

fn pod<'a>(objects: &'a [Value], set: &str) -> &'a Value {
    &named(objects, "StatefulSet", set)["spec"]["template"]["spec"]
}

const FOR_BROKERS: &str = "affinity: {nodeAffinity: {}}, priorityClassName: high, \
    terminationGracePeriodSeconds: 300, topologySpreadConstraints: \
    [{topologyKey: row, maxSkew: 2, whenUnsatisfiable: DoNotSchedule}], podSecurityContext: \
    {runAsUser: 1000, fsGroup: null}, extraEnv: [{name: ZONE, value: west}, {name: TZ, value: UTC}], \
    extraVolumes: [{name: zones, configMap: {name: zones}}], extraVolumeMounts: \
    [{name: zones, mountPath: /etc/zones}]";

#[test]
fn brokers_get_their_placement_user_volumes_and_variables() {
    let Some(objects) = with_values(&format!("{{{FOR_BROKERS}}}")).map(Result::unwrap) else { return };
    let pod = pod(&objects, "ketcd");
    assert_eq!((&pod["affinity"], &pod["priorityClassName"]), (&json!({"nodeAffinity": {}}), &json!("high")));
    let [spread] = entries(&pod["topologySpreadConstraints"]) else { panic!("{pod}") };
    assert_eq!(spread["topologyKey"], "row");
    assert_eq!(spread["labelSelector"], named(&objects, "StatefulSet", "ketcd")["spec"]["selector"]);
    assert_eq!(
        (&pod["securityContext"]["runAsUser"], pod["securityContext"].get("fsGroup")),
        (&json!(1000), None)
    );
    assert_eq!(pod["terminationGracePeriodSeconds"], 300);
    assert_eq!(variable(&objects, "KETCD_CONTROLLED_SHUTDOWN_WAIT_MS"), "270000");
    assert_eq!((variable(&objects, "ZONE"), variable(&objects, "TZ")), (&json!("west"), &json!("UTC")));
    assert_eq!(pod["volumes"][0]["configMap"]["name"], "zones");
    assert_eq!(pod["containers"][0]["volumeMounts"][1]["mountPath"], "/etc/zones");
}

#[test]
fn brokers_reach_the_store_with_their_service_account_and_through_the_network_policy() {
    let values = "{serviceAccountName: kafka, tiered: {url: 'gs://b', instanceCredentials: true}, \
        networkPolicy: {enabled: true}}";
    let Some(objects) = with_values(values).map(Result::unwrap) else { return };
    assert_eq!(pod(&objects, "ketcd")["serviceAccountName"], "kafka");
    assert!(pod(&objects, "ketcd-etcd")["serviceAccountName"].is_null());
    assert_eq!(variable(&objects, "KETCD_REMOTE_STORAGE_INSTANCE_CREDENTIALS"), "true");
    assert!(!pod(&objects, "ketcd").to_string().contains("/etc/ketcd/store"));
    assert_eq!(named(&objects, "NetworkPolicy", "ketcd")["spec"]["policyTypes"], json!(["Ingress"]));
}

#[test]
fn etcd_has_values_of_its_own() {
    let values = "etcd: {resources: {limits: {memory: 4Gi}}, priorityClassName: high, podSecurityContext: \
         {runAsUser: 1000}}";
    let Some(objects) = with_values(values).map(Result::unwrap) else { return };
    let pod = pod(&objects, "ketcd-etcd");
    assert_eq!(pod["containers"][0]["resources"]["limits"]["memory"], "4Gi");
    assert_eq!(
        (&pod["priorityClassName"], &pod["securityContext"]["runAsUser"]),
        (&json!("high"), &json!(1000))
    );
}

#[test]
fn etcd_and_backups_have_the_storage_class_of_the_brokers_unless_they_name_their_own() {
    for (own, class) in [
        ("", json!("large")),
        ("storageClassName: null", json!("large")),
        ("storageClassName: quick", json!("quick")),
        ("storageClassName: ''", Value::Null),
    ] {
        let values =
            format!("{{storage: {{className: large}}, etcd: {{{own}}}, backup: {{enabled: true, {own}}}}}");
        let Some(objects) = with_values(&values).map(Result::unwrap) else { return };
        let class_of = |set: &str| {
            let claim = &named(&objects, "StatefulSet", set)["spec"]["volumeClaimTemplates"][0];
            &claim["spec"]["storageClassName"]
        };
        let backups = named(&objects, "PersistentVolumeClaim", "ketcd-backups");

        assert_eq!(class_of("ketcd"), "large", "{own}");
        assert_eq!(class_of("ketcd-etcd"), &class, "{own}");
        assert_eq!(backups["spec"]["storageClassName"], class, "{own}");
    }
}

#[test]
fn change_of_the_brokers_reaches_no_member_of_etcd() {
    let etcd = |values: String| {
        Some(named(&with_values(&values)?.unwrap(), "StatefulSet", "ketcd-etcd")["spec"].clone())
    };
    let change = format!("image: {{repository: typo, tag: typo, pullPolicy: Always}}, {FOR_BROKERS}");
    let Some(held) = etcd(format!("{{{change}}}")) else { return };
    assert_eq!(held["updateStrategy"]["rollingUpdate"]["partition"], held["replicas"]);
    let own = "etcd: {joinImage: 'ketcd:own'}";
    let before = etcd(own.to_owned()).unwrap();
    let after = etcd(format!("{{{own}, {change}}}")).unwrap();
    assert_eq!(before, after);
    assert_eq!(after["updateStrategy"]["rollingUpdate"]["partition"], 0);
}

#[test]
fn each_listener_has_services_of_its_own() {
    let values = "listeners: [{name: a, port: 9092, type: internal}, {name: b, port: 9093, type: internal}, \
        {name: c, port: 9094, type: loadbalancer, \
        configuration: {advertisedHostTemplate: '{ordinal}.example.com', \
        loadBalancerSourceRanges: [192.0.2.0/24]}}]";
    let Some(objects) = with_values(values).map(Result::unwrap) else { return };
    let services = of_kind(&objects, "Service");
    let names: BTreeSet<_> = services.iter().map(|service| service["metadata"]["name"].as_str()).collect();
    assert_eq!(names.len(), services.len());
    for (name, port) in [
        ("ketcd-bootstrap", 9092),
        ("ketcd-b-bootstrap", 9093),
        ("ketcd-c-bootstrap", 9094),
        ("ketcd-c-2", 9094),
    ] {
        let service = &named(&objects, "Service", name)["spec"];
        assert_eq!(service["ports"][0]["port"], port);
        assert_eq!(service["loadBalancerSourceRanges"] == json!(["192.0.2.0/24"]), port == 9094, "{name}");
    }
}

#[test]
fn routes_attach_to_a_gateway_of_the_user_for_all_replicas() {
    let values = "{replicas: 5, security: {tlsSecret: tls, usersSecret: users}, config: \
        {etcd.insecure: true}, listeners: [{name: a, port: 9092, type: internal}, \
        {name: b, port: 9094, type: gateway, configuration: {bootstrap: {host: example.com}, \
        advertisedHostTemplate: 'b{ordinal}.example.com', maxBrokers: 4, parentRefs: \
        [{name: shared, namespace: edge}]}}]}";
    let Some(objects) = with_values(values).map(Result::unwrap) else { return };
    assert_eq!((of_kind(&objects, "Gateway").len(), of_kind(&objects, "TLSRoute").len()), (0, 6));
    assert_eq!(named(&objects, "TLSRoute", "ketcd-b-4")["spec"]["parentRefs"][0]["namespace"], "edge");
}

#[test]
fn notes_warn_of_outside_listeners_without_tls_and_authentication() {
    for name in OVERLAYS {
        let Some(notes) = notes(&example(name)) else { return };
        let is_open = ["external-nodeport", "external-loadbalancer"].contains(&name);
        assert_eq!(
            notes.contains("outside of Kubernetes without TLS and authentication"),
            is_open,
            "{name}: {notes}"
        );
    }
}

/// `helm upgrade --reuse-values` renders the templates with the values.yaml of the installed chart.
#[test]
fn values_of_released_charts_give_the_same_objects_as_the_present_ones() {
    for release in harness::RELEASED_CHARTS {
        let copy = harness::directory();
        assert!(Command::new("cp").arg("-rT").arg(CHART).arg(copy.path()).status().unwrap().success());
        std::fs::copy(
            format!("tests/integration/released/versions/{release}/values.yaml"),
            copy.path().join("values.yaml"),
        )
        .unwrap();
        let partial = copy.path().join("partial.yaml");
        let text = "{podSecurityContext: {runAsUser: 1000}, etcd: {resources: {limits: {memory: 2Gi}}}}";
        std::fs::write(&partial, text).unwrap();
        for values in OVERLAYS.map(example).into_iter().chain([partial, example("mirror")]) {
            let Some(objects) = chart(&values) else { return };
            assert_eq!(
                chart_in(copy.path(), &values).unwrap().unwrap(),
                objects.unwrap(),
                "{release}: {values:?}"
            );
        }
    }
}

#[test]
fn restore_job_takes_the_bucket_over() {
    let Some(objects) = with_values("{backup: {enabled: true}, tiered: {url: 's3://b'}}") else { return };
    let objects = objects.unwrap();
    let pod = &named(&objects, "CronJob", "ketcd-restore")["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    assert_eq!(pod["containers"][0]["args"], json!(["meta", "restore", "/backups", "--yes", "--take-over"]));
}

#[test]
fn job_restores_an_embedded_store_from_the_bucket_while_no_broker_runs() {
    let values = "{replicas: 0, etcd: {type: embedded}, tiered: {url: 's3://b'}}";
    let Some(objects) = with_values(values).map(Result::unwrap) else { return };
    assert_eq!(named(&objects, "StatefulSet", "ketcd")["spec"]["replicas"], 0);

    let pod = &named(&objects, "CronJob", "ketcd-restore-bucket")["spec"]["jobTemplate"]["spec"]["template"]
        ["spec"];
    assert_eq!(pod["volumes"][0]["persistentVolumeClaim"]["claimName"], "data-ketcd-0");
    assert!(pod["containers"][0]["args"].to_string().contains(r#""--data","/data/log""#));
}

#[test]
fn quoted_numbers_and_booleans_give_the_same_objects() {
    let values = "{enabled: 'true', replicas: '4', terminationGracePeriodSeconds: '60', \
        spreadOverZones: 'false', backup: {enabled: 'true', keep: '3'}, monitoring: {enabled: 'true'}, \
        networkPolicy: {enabled: 'False'}, tiered: {instanceCredentials: 'false'}, \
        security: {tlsSecret: tls, usersSecret: users}, \
        listeners: [{name: a, port: '9092', type: nodeport, \
        configuration: {bootstrap: {nodePort: '31000'}}}], \
        config: {admin.tls: 'false', etcd.insecure: 'true', num.partitions: '6', \
        log.cleaner.min.cleanable.ratio: '0.25'}}";
    let Some(quoted) = with_values(values) else { return };
    assert_eq!(quoted.unwrap(), with_values(&values.replace('\'', "")).unwrap().unwrap());
}

#[test]
fn brokers_get_the_keys_and_the_host_names_of_an_internal_listener() {
    let values = "{security: {tlsSecret: tls, usersSecret: users}, config: \
        {etcd.insecure: true, super.users: 'User:own', \
        listener.name.a.scram-sha-512.sasl.jaas.config: \
        'ScramLoginModule required username=own password=word;'}, \
        listeners: [{name: a, port: 9092, type: internal, \
        configuration: {advertisedHostTemplate: '{pod}.corp.example'}}]}";
    let Some(objects) = with_values(values) else { return };
    let brokers = brokers_of("the chart", &objects.unwrap());
    assert_eq!(brokers[1].between_brokers.credentials.as_ref().unwrap().user, "own");
    assert_eq!(brokers[1].advertised_listeners[0].host, "ketcd-1.corp.example");
}

#[test]
fn initial_users_in_config_keep_their_passwords_unless_updates_are_asked_for() {
    for (config, updates) in [
        ("", true),
        ("scram.initial.users: 'broker=a,shop=b'", false),
        ("scram.initial.users: 'broker=a,shop=b', scram.initial.users.update: 'true'", true),
    ] {
        let values = format!(
            "security: {{tlsSecret: tls, usersSecret: users}}\nconfig: {{etcd.insecure: true, {config}}}"
        );
        let Some(objects) = with_values(&values) else { return };
        assert_eq!(brokers_of("the chart", &objects.unwrap())[0].updates_initial_users, updates, "{config}");
    }
}

#[test]
fn notes_warn_of_values_without_effect() {
    let folder = harness::directory();
    let file = folder.path().join("values.yaml");
    for (values, unused) in [
        ("global: {imageRegistry: example.com}", "global.imageRegistry"),
        ("etcd: {endpoints: ['http://etcd:2379']}", "etcd.endpoints"),
        ("etcd: {type: external, endpoints: ['http://etcd:2379'], storage: 1Gi}", "etcd.storage"),
        ("security: {usersSecret: users}", "security.usersSecret"),
        ("tiered: {region: west}", "tiered.region"),
        ("backup: {keep: 3}", "backup.keep"),
        ("mirror: {from: 'old:9092'}", "mirror.from"),
        ("monitoring: {labels: {release: prom}}", "monitoring.labels"),
        ("networkPolicy: {monitoringNamespace: prom}", "networkPolicy.monitoringNamespace"),
        ("{spreadOverZones: true, topologySpreadConstraints: [{topologyKey: row}]}", "spreadOverZones"),
        ("{config: {log.level: warn}, extraEnv: [{name: KETCD_LOG_LEVEL, value: info}]}", "config.log.level"),
        ("config: {log.dir: /data/other}", "config.log.dir"),
        ("{tiered: {url: 's3://a'}, config: {remote.storage.url: 's3://b'}}", "tiered.url"),
        ("{etcd: {type: external, endpoints: [a]}, config: {etcd.endpoints: b}}", "etcd.endpoints"),
        ("config: {remote.storage.region: west}", "config.remote.storage.region"),
        ("config: {super.users: 'User:a'}", "config.super.users"),
        ("config: {sasl.enabled.mechanisms: PLAIN}", "config.sasl.enabled.mechanisms"),
        ("config: {ssl.keystore.location: /tls}", "config.ssl.keystore.location"),
        (
            "config: \
             {listener.security.protocol.map: 'INTERNAL:SSL', ssl.keystore.location: /\
             tls, listener.name.internal.ssl.client.auth: required, \
             listener.name.internal.plain.sasl.jaas.config: a}",
            "plain.sasl.jaas.config",
        ),
        ("config: {ssl.client.auth: required}", "config.ssl.client.auth"),
        ("config: {listener.name.typo.ssl.client.auth: required}", "typo.ssl.client.auth"),
        ("config: {listener.name.internal.ssl.client.auth: required}", "internal.ssl.client.auth"),
        ("config: {listener.name.internal.max.connections: 5}", "internal.max.connections"),
    ] {
        std::fs::write(&file, values).unwrap();
        let Some(notes) = notes(&file) else { return };
        assert!(notes.contains(&format!("{unused} has no effect")), "{values}: {notes}");
        assert_eq!(notes.matches("has no effect").count(), 1, "{values}: {notes}");
    }
}

#[test]
fn notes_of_the_examples_name_a_missing_login_for_etcd_and_no_value_without_effect() {
    for name in OVERLAYS {
        let Some(notes) = notes(&example(name)) else { return };
        let has_members = !["dev", "production-brokers"].contains(&name);
        assert_eq!(notes.contains("without the Secret ketcd-etcd-login"), has_members, "{name}: {notes}");
        assert!(!notes.contains("has no effect"), "{name}: {notes}");
    }
}

/// Values with which every template gives an object.
const ALL_OBJECTS: &str = "backup: {enabled: true}, monitoring: {enabled: true}, networkPolicy: \
    {enabled: true}, tiered: {url: 's3://b'}, resourceFiles: {a.yaml: ''}, security: \
    {tlsSecret: tls, usersSecret: users}, config: {etcd.insecure: true}, \
    mirror: {enabled: true, from: 'old:9092'}, listeners: [{name: a, port: 9092, type: internal}, \
    {name: b, port: 9094, type: gateway, configuration: {bootstrap: {host: b.example.com}, \
    advertisedHostTemplate: 'b{ordinal}.example.com', gateway: {className: traefik}}}]";

/// The objects of a release of another chart, which depends on this one.
fn as_dependency(release: &str, values: &str) -> Option<Vec<Value>> {
    let parent = harness::directory();
    let file = parent.path().join("values.yaml");
    let description =
        "{apiVersion: v2, name: shop, version: 1.0.0, dependencies: [{name: ketcd, version: '*'}]}";
    std::fs::write(parent.path().join("Chart.yaml"), description).unwrap();
    std::fs::write(&file, format!("ketcd: {{{values}, {ALL_OBJECTS}}}")).unwrap();
    std::fs::create_dir(parent.path().join("charts")).unwrap();
    harness::copy_directory(CHART.as_ref(), &parent.path().join("charts/ketcd"));

    Some(release_of(parent.path(), release, &file)?.unwrap())
}

#[test]
fn overridden_name_gives_the_objects_of_a_release_of_that_name() {
    let Some(expected) = as_dependency("shop-kafka", "enabled: true") else { return };
    named(&expected, "StatefulSet", "shop-kafka");

    for (release, values) in [
        ("shop", "nameOverride: kafka"),
        ("shop-kafka", "nameOverride: kafka"),
        ("other", "nameOverride: queue, fullnameOverride: shop-kafka"),
    ] {
        assert_eq!(as_dependency(release, values).unwrap(), expected, "{release}: {values}");
    }
}

#[test]
fn disabled_chart_gives_no_objects() {
    for values in ["enabled: false", "enabled: 'false'"] {
        let Some(objects) = as_dependency("shop", values) else { return };
        assert!(objects.is_empty(), "{values}: {objects:?}");
    }
}
