//! Plans the ports, directories and configuration of each node of `ketcd dev --nodes N`. This module does no
//! I/O.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use ketcd_config::Mode;
use ketcd_config::key::Key;
use ketcd_config::registry::BROKER_KEYS;

use crate::prelude::*;
use crate::run::dev::{ADMIN_PORT_OFFSET, ETCD_PORT_OFFSET};

/// Replicas of a partition, if there are as many nodes.
const REPLICAS: usize = 3;

/// Keys that differ between nodes, or that connect the nodes to their store.
const OWN_KEYS: &[&str] = &[
    "node.id",
    "broker.id",
    "listeners",
    "advertised.listeners",
    "admin.listen",
    "log.dirs",
    "log.dir",
    "etcd.endpoints",
    "etcd.embedded.listen",
    "dev.ephemeral",
];

/// A cluster on one machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The data directory.
    pub data: PathBuf,
    /// Port of the metadata store.
    pub etcd_port: u16,
    /// The nodes, in the order of their ids.
    pub nodes: Vec<NodePlan>,
}

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodePlan {
    /// `node.id`, from 1.
    pub id: u8,
    /// Port for clients.
    pub port: u16,
    /// Port of the admin listener.
    pub admin_port: u16,
    /// The configuration file, in Kafka's format.
    pub file: PathBuf,
    /// The contents of that file.
    pub properties: String,
    /// The file for its log output.
    pub log: PathBuf,
}

/// The ports of a cluster.
#[derive(Debug)]
pub struct Ports {
    etcd: u16,
    clients: Vec<u16>,
    admin: Vec<u16>,
}

impl Ports {
    pub fn from_first(count: u8, first: u16) -> Outcome<Self> {
        let no_room = || {
            Error::invalid(format!(
                "--port {first} leaves no room for the admin ports and etcd's (P+{ETCD_PORT_OFFSET})"
            ))
        };
        Self::chosen_by(count, |offset| first.checked_add(offset).ok_or_else(no_room))
    }

    /// `choose` gets the usual offset of each port from the first.
    pub fn chosen_by(count: u8, mut choose: impl FnMut(u16) -> Outcome<u16>) -> Outcome<Self> {
        Ok(Self {
            etcd: choose(ETCD_PORT_OFFSET)?,
            clients: (0..).take(count.into()).map(&mut choose).collect::<Outcome<_>>()?,
            admin: (ADMIN_PORT_OFFSET..).take(count.into()).map(&mut choose).collect::<Outcome<_>>()?,
        })
    }
}

impl Plan {
    /// The plan of the nodes under `data`, which is absolute. `set`: keys for all nodes.
    pub fn new(ports: &Ports, data: &Path, set: &[(String, String)]) -> Outcome<Self> {
        if let Some((key, _)) = set.iter().find(|(key, _)| OWN_KEYS.contains(&key.as_str())) {
            return Err(Error::invalid(format!(
                "--set {key} cannot be used with --nodes: each node has its own"
            ))
            .help("--port and --data set the ports and directories of all nodes"));
        }

        let etcd_port = ports.etcd;
        let count = ports.clients.len();
        let nodes = ports.clients.iter().zip(&ports.admin).zip(1_u8..).map(|((&port, &admin_port), id)| {
            let own = [
                ("node.id", id.to_string()),
                ("listeners", format!("PLAINTEXT://127.0.0.1:{port}")),
                ("admin.listen", format!("127.0.0.1:{admin_port}")),
                ("log.dirs", data.join(format!("node-{id}")).display().to_string()),
                ("etcd.endpoints", format!("http://127.0.0.1:{etcd_port}")),
                // This etcd is part of the same program and listens on the loopback interface only.
                ("etcd.insecure", "true".to_owned()),
            ];
            NodePlan {
                id,
                port,
                admin_port,
                file: data.join(format!("node-{id}.properties")),
                log: data.join(format!("node-{id}.log")),
                properties: properties(&own, count, set),
            }
        });
        Ok(Self { data: data.to_owned(), etcd_port, nodes: nodes.collect() })
    }

    /// Environment variables that would override a node's file.
    pub fn hidden_variables() -> impl Iterator<Item = String> {
        let keys = OWN_KEYS.iter().flat_map(|key| {
            let name = key.to_ascii_uppercase().replace('.', "_");
            ["KETCD_", "KAFKA_", "KAFKA_CFG_"].map(|prefix| format!("{prefix}{name}"))
        });
        keys.chain(["KETCD_CONFIG", "KETCD_PORT", "KETCD_DATA"].map(str::to_owned))
    }
}

/// The contents of a node's file: the defaults of `ketcd dev`, a replication factor that fits the number of
/// nodes, the node's own keys, and the user's keys last.
fn properties(own: &[(&str, String)], count: usize, set: &[(String, String)]) -> String {
    let replicas = count.min(REPLICAS);
    // Of three replicas, two must have a record before acks=all is acknowledged. Of two, one is enough:
    // otherwise no write would succeed while the other node is down.
    let in_sync = if replicas == REPLICAS { 2 } else { 1 };
    let replication = [
        ("default.replication.factor", replicas),
        ("min.insync.replicas", in_sync),
        ("offsets.topic.replication.factor", replicas),
        ("transaction.state.log.replication.factor", replicas),
        ("transaction.state.log.min.isr", in_sync),
        ("share.coordinator.state.topic.replication.factor", replicas),
        ("share.coordinator.state.topic.min.isr", in_sync),
    ];
    let mut entries: Vec<(String, String)> = Vec::new();
    let mut put = |key: &str, value: String| {
        entries.retain(|(known, _)| known != key);
        entries.push((key.to_owned(), value));
    };
    // Keys of features that do not exist yet would only cause a log line at each start.
    let effective = |key: &str| BROKER_KEYS.get(key).is_some_and(Key::takes_effect);
    for (key, value) in Mode::Dev.bundle().iter().filter(|(key, _)| effective(key) && !OWN_KEYS.contains(key))
    {
        put(key, (*value).to_owned());
    }
    for (key, value) in replication.into_iter().filter(|(key, _)| effective(key)) {
        put(key, value.to_string());
    }
    for (key, value) in own {
        put(key, value.clone());
    }
    for (key, value) in set {
        put(key, value.clone());
    }
    let mut text = String::from("# Written by `ketcd dev --nodes` at each start.\n");
    for (key, value) in entries {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{key}={}", escaped(&value));
    }
    text
}

/// Escapes a value for a properties file.
fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use ketcd_config::{self as config, EtcdEndpoints, LoadOptions};

    use super::*;

    fn plan(count: u8, set: &[(&str, &str)]) -> Outcome<Plan> {
        let set: Vec<_> = set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Plan::new(&Ports::from_first(count, 19092)?, Path::new("/tmp/a b\\c"), &set)
    }

    fn loaded(node: &NodePlan) -> config::Config {
        let text = node.properties.clone();
        let options = LoadOptions {
            mode: Mode::Broker,
            file: Some(node.file.clone()),
            env: BTreeMap::new(),
            flags: Vec::new(),
            set: Vec::new(),
            read: Arc::new(move |path: &Path| match path.extension() {
                Some(_) => Ok(text.clone()),
                None => Ok("host\n".to_owned()),
            }),
        };
        config::load(&options).unwrap()
    }

    #[test]
    fn each_node_has_a_file_with_its_id_and_addresses() {
        let plan = plan(3, &[("num.partitions", "6")]).unwrap();
        assert_eq!(
            (plan.etcd_port, plan.nodes.iter().map(|node| node.port).collect()),
            (19292, vec![19092, 19093, 19094])
        );
        for (node, id) in plan.nodes.iter().zip(1_u16..) {
            let config = loaded(node);
            assert!(config.warnings().is_empty(), "{:?}", config.warnings());
            let keys = config.broker();
            assert_eq!(keys.node_id.map(|id| id.get()), Some(i32::from(id)));
            assert_eq!(keys.listeners[0].port, 19091 + id);
            assert_eq!(keys.admin_listen.unwrap().port(), 19191 + id);
            assert_eq!(keys.log_dirs, [Path::new("/tmp/a b\\c").join(format!("node-{id}"))]);
            assert_eq!(keys.etcd.endpoints, EtcdEndpoints::Servers(vec!["http://127.0.0.1:19292".into()]));
            assert_eq!((keys.cluster_name.as_str(), keys.num_partitions), ("dev", 6));
            assert_eq!(
                (keys.default_replication_factor, keys.groups.offsets_topic_replication_factor),
                (Some(3), 3)
            );
        }
    }

    #[test]
    fn access_rules_need_no_further_settings() {
        let plan = plan(3, &[("authorizer.class.name", "StandardAuthorizer"), ("super.users", "User:admin")]);
        assert!(loaded(&plan.unwrap().nodes[0]).broker().is_secured());
    }

    #[test]
    fn two_nodes_accept_writes_while_one_is_down() {
        let text = &plan(2, &[]).unwrap().nodes[1].properties;
        assert!(text.contains("default.replication.factor=2\nmin.insync.replicas=1\n"), "{text}");
        let set = &plan(3, &[("min.insync.replicas", "1")]).unwrap().nodes[0].properties;
        assert!(set.contains("min.insync.replicas=1") && !set.contains("min.insync.replicas=2"), "{set}");
    }

    #[test]
    fn keys_that_differ_per_node_cannot_be_set_for_all() {
        for key in ["node.id", "listeners", "log.dirs", "etcd.endpoints"] {
            assert!(plan(3, &[(key, "1")]).unwrap_err().cause.contains(key));
        }
        assert!(Ports::from_first(3, 65_500).is_err());
    }
}
