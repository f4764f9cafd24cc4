//! The loggers of a broker in DescribeConfigs, IncrementalAlterConfigs and AlterConfigs. The levels belong to
//! a process, so most of these tests start one.

use std::collections::BTreeMap;

use harness::Broker;
use harness::client::text;
use ketcd::client::BrokerConn;
use ketcd::client::messages::alter_configs_request::AlterConfigsResource;
use ketcd::client::messages::{AlterConfigsRequest, ListConfigResourcesRequest};

use super::configs::{APPEND, DELETE, SET, SUBTRACT, alter, alter_all, describe, one};
use super::fixture::peer;

const LOGGERS: i8 = 8;
const FROM_LOGGER: i8 = 6;

const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
const INVALID_CONFIG: i16 = 40;
const INVALID_REQUEST: i16 = 42;

async fn levels(peer: &mut BrokerConn) -> BTreeMap<String, String> {
    let described = describe(peer, LOGGERS, "0", None).await;
    assert_eq!(described.error_code, 0, "{described:?}");
    described.configs.into_iter().map(|it| (it.name.to_string(), it.value.unwrap().to_string())).collect()
}

async fn set(peer: &mut BrokerConn, logger: &str, level: &str) -> i16 {
    alter(peer, LOGGERS, "0", logger, SET, Some(level)).await
}

#[tokio::test]
async fn loggers_have_the_levels_of_the_start_until_they_are_changed() {
    let broker = Broker::start_ephemeral(&["--log-level", "info,ketcd::log=warn,h2=off"]);
    let mut peer = broker.peer().await;
    let at_start = levels(&mut peer).await;
    assert_eq!([&at_start["root"], &at_start["ketcd.log.cleaner"], &at_start["h2"]], ["INFO", "WARN", "OFF"]);

    let root = one(&mut peer, LOGGERS, "0", "root").await;
    assert_eq!((root.config_source, root.read_only, root.is_sensitive), (FROM_LOGGER, false, false));
    assert!(root.synonyms.is_empty());

    for level in ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"] {
        assert_eq!(set(&mut peer, "ketcd.log", level).await, 0);
        let changed = levels(&mut peer).await;
        assert_eq!([&changed["root"], &changed["ketcd.log.cleaner"]], ["INFO", level]);
    }

    assert_eq!(alter(&mut peer, LOGGERS, "0", "ketcd.log", DELETE, Some("")).await, 0);
    assert_eq!(levels(&mut peer).await, at_start);
}

#[tokio::test]
async fn refused_or_only_validated_request_changes_no_level() {
    let broker = Broker::start_ephemeral(&[]);
    let mut peer = broker.peer().await;
    let before = levels(&mut peer).await;
    let valid = ("ketcd.tier", SET, Some("TRACE"));
    let long_name = "n".repeat(30_000);

    for (invalid, code) in [
        (("ketcd.log", SET, Some("OFF")), INVALID_CONFIG),
        (("ketcd.log", SET, Some("debug")), INVALID_CONFIG),
        (("ketcd.log", SET, None), INVALID_REQUEST),
        (("ketcd.log", APPEND, Some("INFO")), INVALID_REQUEST),
        (("ketcd.log", SUBTRACT, Some("INFO")), INVALID_REQUEST),
        (("ketcd.log", 9, Some("INFO")), INVALID_REQUEST),
        (("root", DELETE, None), INVALID_REQUEST),
        (("kafka.log.LogCleaner", SET, Some("INFO")), INVALID_CONFIG),
        (("ketcd.lag", DELETE, None), INVALID_CONFIG),
        (("ketcd=off,h2", SET, Some("INFO")), INVALID_CONFIG),
        ((long_name.as_str(), SET, Some("INFO")), INVALID_CONFIG),
        (valid, INVALID_REQUEST),
    ] {
        for validate_only in [false, true] {
            let answer = alter_all(&mut peer, LOGGERS, "0", &[valid, invalid], validate_only).await;
            assert_eq!(answer, code, "{invalid:?}");
        }
    }
    for other in ["1", "", "zero"] {
        assert_eq!(alter_all(&mut peer, LOGGERS, other, &[valid], false).await, INVALID_REQUEST);
        assert_eq!(describe(&mut peer, LOGGERS, other, None).await.error_code, INVALID_REQUEST);
    }
    assert_eq!(alter_all(&mut peer, LOGGERS, "0", &[valid], true).await, 0);

    assert_eq!(levels(&mut peer).await, before);
}

#[tokio::test]
async fn deprecated_request_cannot_change_loggers() {
    let resource = AlterConfigsResource::default().with_resource_type(LOGGERS).with_resource_name(text("0"));
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    assert_eq!(peer().await.call(&request).await.unwrap().responses[0].error_code, INVALID_REQUEST);
}

#[tokio::test]
async fn loggers_are_listed_for_each_broker() {
    let request = ListConfigResourcesRequest::default().with_resource_types(vec![LOGGERS]);
    let listed = peer().await.call_at(&request, 1).await.unwrap().config_resources;
    let listed: Vec<_> = listed.iter().map(|it| (it.resource_type, it.resource_name.as_str())).collect();
    assert_eq!(listed, [(LOGGERS, "0")]);
}

#[tokio::test]
async fn loggers_need_the_permissions_for_the_settings_of_the_cluster() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker =
        Broker::start_ephemeral(&["--set", authorizer, "--set", "allow.everyone.if.no.acl.found=true"]);
    let allow = |operation| {
        broker.run(&["acl", "add", "--user", "ANONYMOUS", "--cluster", "--operation", operation]).ok()
    };
    let mut peer = broker.peer().await;

    allow("alter");
    assert_eq!(describe(&mut peer, LOGGERS, "0", None).await.error_code, CLUSTER_AUTHORIZATION_FAILED);

    allow("describe-configs");
    assert!(levels(&mut peer).await.contains_key("root"));
    assert_eq!(set(&mut peer, "root", "WARN").await, CLUSTER_AUTHORIZATION_FAILED);

    allow("alter-configs");
    assert_eq!(set(&mut peer, "root", "WARN").await, 0);
}

#[tokio::test]
async fn broker_in_a_program_with_its_own_log_has_no_loggers() {
    let mut peer = peer().await;
    assert_eq!(levels(&mut peer).await, BTreeMap::new());
    assert_eq!(set(&mut peer, "root", "DEBUG").await, INVALID_CONFIG);
}
