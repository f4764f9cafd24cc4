//! Additional metric names, for dashboards and alerts made for Apache Kafka.
//!
//! If a help text ends with the name of a JMX bean or of a kafka_exporter metric in parentheses, the metric
//! is also exported under that name. Beans are named as by the Prometheus JMX exporter with Strimzi's rules.

/// The additional name of a metric with this help text, if any. For a counter without `_total`.
pub fn kafka_name(help: &str) -> Option<String> {
    let name = help.strip_suffix(')')?.rsplit_once('(')?.1;
    if name.starts_with("kafka_") {
        return Some(name.to_owned());
    }
    let (domain, rest) = name.strip_prefix("kafka.")?.split_once(":type=")?;
    let (kind, attribute) = rest.split_once(",name=")?;
    let attribute = attribute.strip_suffix("PerSec").unwrap_or(attribute);
    let attribute = attribute.strip_suffix("-total").unwrap_or(attribute);
    let is_plain = |char: char| char.is_ascii_alphanumeric() || char == '-';
    if ![domain, kind, attribute].iter().all(|part| !part.is_empty() && part.chars().all(is_plain)) {
        return None;
    }
    Some(format!("kafka_{domain}_{kind}_{attribute}").replace('-', "_").to_ascii_lowercase())
}

/// Returns the name that ketcd's label `label` has in the Kafka metric `name`.
pub fn kafka_label<'a>(name: &str, label: &'a str) -> &'a str {
    if label == "group" && name.starts_with("kafka_consumergroup") { "consumergroup" } else { label }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bean_names_match_the_jmx_exporter() {
        for (help, name) in [
            (
                "Partitions led here (kafka.server:type=ReplicaManager,name=LeaderCount)",
                Some("kafka_server_replicamanager_leadercount"),
            ),
            (
                "Records (kafka.server:type=BrokerTopicMetrics,name=MessagesInPerSec)",
                Some("kafka_server_brokertopicmetrics_messagesin"),
            ),
            (
                "Connections (kafka.server:type=socket-server-metrics,name=connection-count)",
                Some("kafka_server_socket_server_metrics_connection_count"),
            ),
            ("Lag (kafka_consumergroup_lag)", Some("kafka_consumergroup_lag")),
            ("Two (kafka.controller:type=ControllerStats,name=ElectionRate and Other)", None),
            ("Where etcd is (embedded: one inside this process)", None),
            ("No bean", None),
        ] {
            assert_eq!(kafka_name(help).as_deref(), name, "{help}");
        }
    }
}
