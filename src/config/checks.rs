//! Checks of the values of several keys against each other.

use super::merge::Settings;
use super::problem::Problem;
use super::registry::{BrokerConfig, GroupConfig, Range, StoreConfig};
use super::sources::origin::Origin;

pub const REPLICATION_FACTOR: &str = "default.replication.factor";
/// The most replicas that a topic gets while [`REPLICATION_FACTOR`] is not set.
pub const DEFAULT_REPLICAS_MAX: i16 = 3;

/// Adds the conflicts between the values of keys to `problems`.
pub fn run(keys: &BrokerConfig, settings: &Settings, problems: &mut Vec<Problem>) {
    node(keys, settings, problems);
    replication(settings, problems);
    sizes(settings, problems);
    groups(&keys.groups, settings, problems);
    store(&keys.store, settings, problems);
}

/// The error for a `process.roles` that does not include `broker`.
pub(super) fn no_broker(roles: &[String], origin: &Origin) -> Option<Problem> {
    let is_broker = roles.is_empty() || roles.iter().any(|role| role == "broker");
    (!is_broker).then(|| {
        Problem::error(format!("process.roles = {:?} does not include broker", roles.join(",")))
            .about("process.roles")
            .at(origin)
            .detail("ketcd has no controller processes: its controller is elected among brokers")
            .help("do not start this node, or remove the key")
    })
}

fn node(keys: &BrokerConfig, settings: &Settings, problems: &mut Vec<Problem>) {
    problems.extend(no_broker(&settings.list("process.roles"), &settings.origin("process.roles")));
    // `{zone}` is empty on a node without a zone.
    if keys.rack.is_none() && settings.is_set_by_user("broker.rack") {
        let what = "is empty: replicas are placed without regard to zones";
        let help = "label the nodes with topology.kubernetes.io/zone; Kubernetes copies that to pods from \
            1.35 on, and docs/kubernetes.md#nodes-and-zones has a way for earlier versions";
        problems.push(settings.warning("broker.rack", what).help(help));
    }
    // Kafka's tools accept any text. Refuse only what does not fit into meta.properties or on one line.
    let fits = |id: &String| id.len() <= 249 && id.bytes().all(|b| b.is_ascii_graphic());
    if let Some(id) = keys.cluster_id.as_ref().filter(|id| !fits(id)) {
        let problem = settings.error("cluster.id", &format!("= {id:?} cannot be a cluster id"));
        let help = "use 22 characters of base64, as kafka-storage random-uuid prints them, or remove the key";
        problems.push(problem.help(help));
    }
}

/// Needs the listeners, so it runs when the configuration is complete.
pub fn admin_port(keys: &BrokerConfig, settings: &Settings, problems: &mut Vec<Problem>) {
    if keys.metrics_are_restricted() && keys.admin_token.is_none() && keys.admin_metrics_token.is_none() {
        let what =
            "is not on loopback, and the cluster has authentication or ACLs: /metrics is closed to everybody";
        problems.push(
            settings.warning("admin.listen", what).help("set admin.metrics.token, and give it to Prometheus"),
        );
    }
}

fn replication(settings: &Settings, problems: &mut Vec<Problem>) {
    let configured = settings.get(REPLICATION_FACTOR).map(|factor| factor.value.integer());
    let factor = configured.unwrap_or(i64::from(DEFAULT_REPLICAS_MAX));
    if !(1..=i64::from(i16::MAX)).contains(&factor) {
        let what = format!("= \"{factor}\" must be from 1 to {}", i16::MAX);
        let help = "1 on one broker, 3 in production";
        problems.push(settings.error(REPLICATION_FACTOR, &what).help(help));
    }
    let in_sync = settings.integer("min.insync.replicas");
    if in_sync > factor && factor >= 1 {
        let what = match configured {
            Some(_) => format!("= {in_sync} is more than {REPLICATION_FACTOR} = {factor}"),
            None => format!("= {in_sync} is more than the {factor} replicas that a topic gets by default"),
        };
        let problem = settings
            .warning("min.insync.replicas", &what)
            .detail("topics created without a replication factor could not be written with acks=all");
        problems.push(problem.help("raise default.replication.factor or lower min.insync.replicas"));
    }
}

/// Keys whose values have rules that depend on each other in Kafka (`KafkaConfig.validateValues`).
pub(super) const WITH_RULES: [&str; 4] =
    ["log.retention.ms", "log.retention.minutes", "log.retention.hours", "log.roll.ms"];

/// Checks a value of one of [`WITH_RULES`]. An invalid one would delete all records. Below 1, `log.roll.ms`
/// means no limit.
pub(super) fn broken_rule(name: &str, value: i64) -> Option<&'static str> {
    match name {
        "log.roll.ms" => (value < 1).then_some("must be at least 1"),
        _ => (value == 0).then_some("must be -1 or at least 1"),
    }
}

fn sizes(settings: &Settings, problems: &mut Vec<Problem>) {
    let message = settings.integer("message.max.bytes");
    let request = settings.integer("socket.request.max.bytes");
    if message > request {
        let what = format!("= {message} is more than socket.request.max.bytes = {request}");
        let problem = settings
            .warning("message.max.bytes", &what)
            .detail("a batch of that size does not fit into a request");
        problems.push(problem.help("raise socket.request.max.bytes or lower message.max.bytes"));
    }
    for name in WITH_RULES {
        let Some(setting) = settings.get(name) else { continue };
        let value = setting.value.integer();
        if let Some(rule) = broken_rule(name, value) {
            let what = format!("= \"{value}\" {rule}");
            problems.push(match name {
                "log.roll.ms" => settings.warning(name, &what).detail("only their size limits segments now"),
                _ => settings.error(name, &what),
            });
        }
    }
}

fn groups(keys: &GroupConfig, settings: &Settings, problems: &mut Vec<Problem>) {
    let mut error =
        |name: &str, what: String, help: &str| problems.push(settings.error(name, &what).help(help));
    let GroupConfig { share, streams, .. } = keys;
    let sessions = [
        (keys.consumer_heartbeat_interval_ms, keys.consumer_session_timeout_ms),
        (share.heartbeat_interval_ms, share.session_timeout_ms),
        (streams.heartbeat_interval_ms, streams.session_timeout_ms),
    ];
    let others = [
        keys.consumer_assignment_interval_ms,
        share.assignment_interval_ms,
        share.deliveries_max,
        share.lock_ms,
        share.locks_max,
        streams.assignment_interval_ms,
        streams.standby_replicas,
        streams.task_offset_interval_ms,
    ];
    for Range { key, default, min, max } in sessions.into_iter().flat_map(<[Range; 2]>::from).chain(others) {
        if !(min..=max).contains(&default) {
            let what = format!("= {default} is not between its bounds {min} and {max}");
            error(&format!("group.{key}"), what, "change the value, or its min and max keys");
        }
    }
    // A member must be able to miss a heartbeat.
    for (heartbeat, session) in sessions {
        if heartbeat.default >= session.default {
            let what = format!(
                "= {} is not less than group.{} = {}",
                heartbeat.default, session.key, session.default
            );
            error(&format!("group.{}", heartbeat.key), what, "a third of the session timeout or less");
        }
    }
    let min = keys.min_session_timeout_ms;
    let max = keys.max_session_timeout_ms;
    if min > max {
        let what = format!("= {min} is more than group.max.session.timeout.ms = {max}");
        error("group.min.session.timeout.ms", what, "lower the one or raise the other");
    }
    let name = "group.coordinator.rebalance.protocols";
    let protocols = settings.list(name);
    if !protocols.iter().any(|protocol| protocol == "classic") {
        let what = format!("= {:?} does not have classic: it cannot be disabled", protocols.join(","));
        error(name, what, "classic,consumer");
    }
    let name = "group.consumer.assignors";
    for (given, assignor) in settings.list(name).iter().zip(&keys.consumer_assignors) {
        if !["uniform", "range"].contains(&&**assignor) {
            error(name, format!("names {given:?}, which is not an assignor of this broker"), "uniform,range");
        }
    }
    for name in ["offsets.topic.compression.codec", "share.coordinator.state.topic.compression.codec"] {
        let codec = settings.integer(name);
        if !(0..=4).contains(&codec) {
            error(name, format!("= {codec} is not a codec"), "0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd");
        }
    }
}

/// Kafka's switch for tiered storage. It follows `remote.storage.url`.
pub(super) const TIERED: &str = "remote.log.storage.system.enable";

fn store(keys: &StoreConfig, settings: &Settings, problems: &mut Vec<Problem>) {
    let help = "set remote.storage.url=s3://BUCKET/PREFIX, or remove this key";
    if keys.url.is_some() && !settings.boolean(TIERED) {
        problems.push(
            settings.error(TIERED, "= false contradicts remote.storage.url").help("remove one of them"),
        );
    } else if keys.url.is_none() && settings.boolean(TIERED) {
        problems.push(settings.error(TIERED, "= true needs remote.storage.url").help(help));
    }
    for name in ["remote.storage.endpoint", "remote.storage.credentials.file"] {
        if keys.url.is_none() && settings.text(name).is_some() {
            problems.push(settings.warning(name, "has no effect without remote.storage.url").help(help));
        }
    }
}
