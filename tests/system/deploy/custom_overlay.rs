//! Changes in a user's own overlay reach the brokers.

use std::collections::BTreeSet;

use ketcd::security::sasl::listener::SecurityProtocol;
use serde_json::Value;

use crate::deploy::brokers::brokers_of;
use crate::deploy::rendered::{entries, named, of_kind, overlay_in};

fn own() -> Option<Vec<Value>> {
    overlay_in("tests/system/deploy/own")
}

#[test]
fn secret_change_restarts_pods() {
    let Some(objects) = own() else { return };
    let pod = &named(&objects, "StatefulSet", "ketcd")["spec"]["template"]["spec"];
    let volume = entries(&pod["volumes"]).iter().find(|volume| volume["name"] == "etcd-tls").unwrap();
    let secret = &volume["secret"]["secretName"];
    assert_eq!(of_kind(&objects, "Secret")[0]["metadata"]["name"], *secret);
    let hash = secret.as_str().unwrap().strip_prefix("ketcd-etcd-tls-").expect("a hash of its content");
    assert!(hash.len() >= 8, "{secret}");
}

#[test]
fn overlay_of_user_sets_image_and_configuration() {
    let Some(objects) = own() else { return };
    let container = &named(&objects, "StatefulSet", "ketcd")["spec"]["template"]["spec"]["containers"][0];
    assert!(container["image"].as_str().unwrap().starts_with("registry.example.com/ketcd:"));
    let map = named(&objects, "ConfigMap", container["envFrom"][0]["configMapRef"]["name"].as_str().unwrap());
    assert_eq!(map["data"]["KETCD_LOG_RETENTION_HOURS"], "48");
    assert!(map["data"]["KETCD_LISTENERS"].as_str().unwrap().contains("EXTERNAL"));
}

#[test]
fn network_policy_allows_outside_clients() {
    let Some(objects) = own() else { return };
    let policy = named(&objects, "NetworkPolicy", "ketcd");
    let open: BTreeSet<&str> = entries(&policy["spec"]["ingress"][0]["ports"])
        .iter()
        .filter_map(|port| port["port"].as_str())
        .collect();
    assert_eq!(open, BTreeSet::from(["external", "internal"]));
}

#[test]
fn components_keep_encryption_and_logins_of_production() {
    let Some(objects) = own() else { return };
    for broker in brokers_of("own", &objects) {
        let protocols: Vec<_> = broker
            .listeners
            .iter()
            .map(|listener| (listener.name.as_str(), listener.security.protocol()))
            .collect();
        let secure = SecurityProtocol::SaslSsl;
        assert_eq!(protocols, [("INTERNAL", secure), ("EXTERNAL", secure)]);
    }
    let scraped = &named(&objects, "PodMonitor", "ketcd")["spec"]["podMetricsEndpoints"][0];
    assert_eq!(scraped["port"], "admin");
    let secret = serde_json::json!({"name": "ketcd-users", "key": "metrics"});
    assert_eq!(scraped["authorization"]["credentials"], secret);
    assert_eq!(
        (&scraped["scheme"], &scraped["tlsConfig"]["ca"]["secret"]["name"]),
        (&"https".into(), &"ketcd-tls".into())
    );
    assert!(
        brokers_of("own", &objects)
            .iter()
            .all(|it| it.admin_tls && it.admin_metrics_token.is_some() && it.admin_token.is_none())
    );
}

#[test]
fn patch_of_user_changes_a_key_that_a_component_sets() {
    let Some(objects) = own() else { return };
    for (ordinal, broker) in brokers_of("own", &objects).iter().enumerate() {
        assert_eq!(broker.advertised_listeners[1].host, format!("node-{ordinal}.example.com"));
    }
}
