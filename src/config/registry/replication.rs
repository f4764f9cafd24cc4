//! The configuration of replication and of the controller.

use std::time::Duration;

use super::table::keys;
use crate::key::short_class;
use crate::value::Value;

keys! {
    /// Configuration of replication.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct ReplicationConfig {
        ["Replication"]
        /// Number of threads that replicate, and of their connections to each leader. The same number of
        /// additional threads copies replicas that are far behind.
/// If it is not set: half of data.threads, from 1 to 8.
        fetchers: usize = "num.replica.fetchers = 1 (int >=1 high)";
        /// A follower that has not caught up with the leader for this long leaves the ISR.
        lag_max: Duration = "replica.lag.time.max.ms = 30000 (long high)";
        /// The link to another broker is broken if its host responds to no packet for this long. A leader
        /// then removes that follower from the ISR, or hands over if too few followers remain. 0: only
        /// replica.lag.time.max.ms applies, but `ketcd cluster health` still reports the link.
        link_timeout: Duration = "broker.link.timeout.ms = 1500 (int >=0 ketcd see=replica.lag.time.max.ms)";
        /// Minimum size of a follower's fetch response. With less data, the leader waits up to
        /// replica.fetch.wait.max.ms.
        fetch_min_bytes: i32 = "replica.fetch.min.bytes = 1 (int high)";
        /// Maximum bytes per partition in a follower's fetch response.
        fetch_max_bytes: i32 = "replica.fetch.max.bytes = 1048576 (int >=0)";
        /// Maximum size of a follower's fetch response. The responses of all leaders together take at most
        /// 1/32 of the memory limit.
        fetch_response_max_bytes: i32 = "replica.fetch.response.max.bytes = 10485760 (int >=0)";
        /// Maximum time that the leader waits for data before it responds to a follower's fetch.
        fetch_wait_max_ms: i32 = "replica.fetch.wait.max.ms = 500 (int high)";
        /// Pause before a follower fetches a partition again after an error.
        fetch_backoff: Duration = "replica.fetch.backoff.ms = 1000 (int >=0)";
        /// Timeout of a follower's requests.
        socket_timeout: Duration = "replica.socket.timeout.ms = 30000 (int high)";
        /// Interval between writes of the high watermarks to disk.
        high_watermark_checkpoint_interval: Duration =
            "replica.high.watermark.checkpoint.interval.ms = 5000 (long high)";
        /// Return the leadership of partitions to their preferred replicas automatically.
        auto_leader_rebalance: bool = "auto.leader.rebalance.enable = true (boolean high)";
        /// Interval between checks for leaders that are not the preferred replica.
        leader_imbalance_check_interval: Duration =
            "leader.imbalance.check.interval.seconds = 300 (long >=1 high)",
            |seconds| Duration::from_secs(seconds.into());
        /// Transfer the leadership of partitions to other brokers before a broker stops.
        controlled_shutdown: bool = "controlled.shutdown.enable = true (boolean)";
        /// Longest time that a broker goes on serving after SIGTERM while partitions would have fewer than
        /// min.insync.replicas in sync without it. A second signal ends the wait. Unset: 20 seconds in a pod
        /// of a StatefulSet, else 0.
        shutdown_wait: Option<Duration> =
            "controlled.shutdown.wait.ms (long >=0 ketcd see=controlled.shutdown.enable)",
            |ms| (ms != Value::UNSET).then(|| ms.into());
        /// The replica from which a consumer reads. RackAwareReplicaSelector: one in the consumer's rack
        /// (client.rack). Unset: the leader.
        followers_serve: bool = "replica.selector.class (string \
            class=org.apache.kafka.common.replica.RackAwareReplicaSelector|\
            org.apache.kafka.common.replica.LeaderSelector see=broker.rack)",
            |class| short_class(&class.to_text()) == "RackAwareReplicaSelector";
        /// Listener for connections between brokers. It must be in advertised.listeners. Unset: PLAINTEXT if
        /// it exists, else the first one.
        inter_broker_listener: Option<String> = "inter.broker.listener.name (string)",
            |name| Option::<String>::from(name).map(|name| name.to_ascii_uppercase());
    }
}

keys! {
    /// When and how fast the controller moves replicas by itself.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct Balancing {
        ["Adding and removing brokers"]
        /// Move replicas until the brokers are balanced. `ketcd cluster rebalance` sets this value; the
        /// controller then deletes it.
        asked: bool =
            "ketcd.rebalance = false (boolean cluster-wide ketcd \
             see=auto.replica.rebalance.enable,max.moving.partitions)";
        /// The controller sets this value while it rebalances because brokers have joined. Unlike
        /// ketcd.rebalance, such a rebalance does not separate replicas that share a machine (broker.node).
        automatic: bool =
            "ketcd.rebalance.automatic = false (boolean cluster-wide ketcd \
             see=auto.replica.rebalance.enable)";
        /// Rebalance automatically after brokers have joined, as soon as no broker has joined or left for 30
        /// seconds.
        on_join: bool = "auto.replica.rebalance.enable = false \
            (boolean cluster-wide ketcd see=ketcd.rebalance,auto.leader.rebalance.enable)";
        /// Maximum number of partitions whose replicas the controller moves at a time.
        partitions_max: usize = "max.moving.partitions = 10 (int >=1 cluster-wide ketcd)";
        /// Time after which the controller reassigns the replicas of an offline broker to other brokers, and
        /// then unregisters it. The time starts again with a new controller. -1: never.
        replace_after: Option<Duration> = "replica.replacement.delay.ms = 900000 \
            (long >=-1 cluster-wide ketcd see=replica.replacement.disk.percent,max.moving.partitions)",
            |ms| ms.unless(|ms| ms < 0);
        /// A replacement, drain or rebalance gives replicas to a broker only while its disk usage stays below
        /// this percentage.
        disk_percent_max: usize =
            "replica.replacement.disk.percent = 90 (int 0..100 cluster-wide ketcd \
             see=replica.replacement.delay.ms)";
    }
}

impl Balancing {
    pub const fn is_rebalancing(&self) -> bool {
        self.asked || self.automatic
    }
}
