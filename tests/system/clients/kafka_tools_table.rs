//! Apache Kafka's command line tools: how each one is started, what it prints with ketcd, and the command of
//! ketcd for the same task.

/// The document that shows the table.
pub const DOCUMENT: &str = "docs/compatibility.md";

/// One tool.
pub struct Tool {
    /// Its class.
    pub class: &'static str,
    /// Kafka's script that starts it, without `.sh`; empty if there is none.
    script: &'static str,
    /// The same with ketcd's own command; empty if there is none.
    ketcd: &'static str,
    /// Why it does not work, or what differs; empty if it works as with Kafka.
    remark: &'static str,
    /// Separated by blanks. `@` is the broker, `OFFSETS`, `SEGMENT` and `EMPTY` are files and a directory of
    /// the test.
    pub arguments: &'static str,
    /// A part of what it must print.
    pub prints: &'static str,
    /// Whether it ends its process or never ends.
    pub needs_own_jvm: bool,
}

const fn tool(
    class: &'static str,
    script: &'static str,
    ketcd: &'static str,
    arguments: &'static str,
    prints: &'static str,
) -> Tool {
    Tool { class, script, ketcd, remark: "", arguments, prints, needs_own_jvm: false }
}

impl Tool {
    const fn remark(self, remark: &'static str) -> Self {
        Self { remark, ..self }
    }

    const fn in_own_jvm(self) -> Self {
        Self { needs_own_jvm: true, ..self }
    }
}

pub const TABLE: &[Tool] = &[
    tool(
        "org.apache.kafka.tools.TopicCommand",
        "kafka-topics",
        "`ketcd topic`",
        "--bootstrap-server @ --list",
        "tools",
    ),
    tool(
        "kafka.admin.ConfigCommand",
        "kafka-configs",
        "`ketcd config set`, `ketcd quota`, `ketcd user`",
        "--bootstrap-server @ --entity-type topics --entity-name tools --describe --all",
        "retention.ms=604800000",
    ),
    tool(
        "org.apache.kafka.tools.ConsoleProducer",
        "kafka-console-producer",
        "`ketcd topic produce`",
        "--bootstrap-server @ --topic tools",
        "",
    ),
    tool(
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "kafka-console-consumer",
        "`ketcd topic consume`",
        "--bootstrap-server @ --topic tools --from-beginning --max-messages 101 --timeout-ms 120000",
        "one line",
    ),
    tool(
        "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
        "kafka-consumer-groups",
        "`ketcd group`",
        "--bootstrap-server @ --list",
        "console-consumer-",
    ),
    tool(
        "org.apache.kafka.tools.GroupsCommand",
        "kafka-groups",
        "`ketcd group list`",
        "--bootstrap-server @ --list",
        "console-consumer-",
    ),
    tool(
        "org.apache.kafka.tools.StreamsResetter",
        "kafka-streams-application-reset",
        "`ketcd group seek`",
        "--bootstrap-server @ --application-id app --input-topics tools --force",
        "Topic: tools Partition: 0 Offset: 0",
    ),
    tool(
        "org.apache.kafka.tools.AclCommand",
        "kafka-acls",
        "`ketcd acl`",
        "--bootstrap-server @ --add --allow-principal User:ann --operation Read --topic tools",
        "principal=User:ann, host=*, operation=READ, permissionType=ALLOW",
    ),
    tool(
        "org.apache.kafka.tools.DelegationTokenCommand",
        "kafka-delegation-tokens",
        "",
        "--bootstrap-server @ --command-config /dev/null --describe",
        "Delegation Token requests are not allowed on PLAINTEXT",
    )
    .remark("On an authenticated connection, as with Kafka"),
    tool(
        "org.apache.kafka.tools.TransactionsCommand",
        "kafka-transactions",
        "`ketcd txn`",
        "--bootstrap-server @ list",
        "TransactionalId",
    ),
    tool(
        "org.apache.kafka.tools.GetOffsetShell",
        "kafka-get-offsets",
        "`ketcd topic describe`",
        "--bootstrap-server @ --topic tools --time earliest",
        "tools:0:0",
    ),
    tool(
        "org.apache.kafka.tools.DeleteRecordsCommand",
        "kafka-delete-records",
        "`ketcd topic trim`",
        "--bootstrap-server @ --offset-json-file OFFSETS",
        "low_watermark: 1",
    ),
    tool(
        "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
        "kafka-reassign-partitions",
        "`ketcd topic reassign`, `ketcd cluster rebalance`",
        "--bootstrap-server @ --list",
        "No partition reassignments found",
    ),
    tool(
        "org.apache.kafka.tools.LeaderElectionCommand",
        "kafka-leader-election",
        "`ketcd cluster elect`",
        "--bootstrap-server @ --election-type preferred --topic tools --partition 0",
        "Valid replica already elected for partitions tools-0",
    ),
    tool(
        "org.apache.kafka.tools.LogDirsCommand",
        "kafka-log-dirs",
        "`ketcd cluster brokers`",
        "--bootstrap-server @ --describe",
        "\"partition\":\"tools-0\"",
    ),
    tool(
        "org.apache.kafka.tools.ClusterTool",
        "kafka-cluster",
        "`ketcd cluster`",
        "list-endpoints --bootstrap-server @",
        "unfenced",
    ),
    tool(
        "org.apache.kafka.tools.FeatureCommand",
        "kafka-features",
        "`ketcd cluster features`",
        "--bootstrap-server @ describe",
        "ketcd.version",
    ),
    tool(
        "org.apache.kafka.tools.BrokerApiVersionsCommand",
        "kafka-broker-api-versions",
        "`ketcd doctor`",
        "--bootstrap-server @",
        "Produce(0): ",
    ),
    tool(
        "org.apache.kafka.tools.ReplicaVerificationTool",
        "kafka-replica-verification",
        "`ketcd log verify`",
        "--broker-list @ --topics-include tools --report-interval-ms 100",
        "max lag is 0 for partition tools-0",
    )
    .in_own_jvm(),
    tool(
        "org.apache.kafka.tools.DumpLogSegments",
        "kafka-dump-log",
        "`ketcd log dump`",
        "--files SEGMENT",
        "baseOffset: 0 ",
    ),
    tool(
        "org.apache.kafka.tools.ProducerPerformance",
        "kafka-producer-perf-test",
        "`ketcd perf produce`",
        "--bootstrap-server @ --topic tools --num-records 100 --record-size 10 --throughput -1",
        "100 records sent",
    ),
    tool(
        "org.apache.kafka.tools.ConsumerPerformance",
        "kafka-consumer-perf-test",
        "`ketcd perf consume`",
        "--bootstrap-server @ --topic tools --num-records 50 --timeout 120000",
        "fetch.nMsg.sec",
    ),
    tool(
        "org.apache.kafka.tools.EndToEndLatency",
        "kafka-e2e-latency",
        "`ketcd perf e2e`",
        "--bootstrap-server @ --topic latency --num-records 10 --producer-acks all --record-size 20",
        "Avg latency",
    ),
    tool(
        "org.apache.kafka.tools.VerifiableProducer",
        "kafka-verifiable-producer",
        "",
        "--bootstrap-server @ --topic tools --max-messages 3",
        "\"acked\":3",
    )
    .in_own_jvm(),
    tool(
        "org.apache.kafka.tools.VerifiableConsumer",
        "kafka-verifiable-consumer",
        "",
        "--bootstrap-server @ --topic tools --group-id verifiable --max-messages 2 --reset-policy earliest",
        "\"success\":true",
    )
    .in_own_jvm(),
    tool(
        "org.apache.kafka.tools.TransactionalMessageCopier",
        "",
        "",
        "--broker-list @ --input-topic tools --input-partition 0 --output-topic copies --transactional-id \
         copier --consumer-group copier --max-messages 2 --transaction-size 1",
        "\"totalProcessed\":2",
    )
    .in_own_jvm(),
    tool(
        "org.apache.kafka.tools.LogCompactionTester",
        "",
        "",
        "--bootstrap-server @ --messages 100 --topics 1 --sleep 1",
        "Data verification is completed",
    )
    .in_own_jvm(),
    tool(
        "org.apache.kafka.tools.ClientCompatibilityTest",
        "",
        "`ketcd doctor`",
        "--bootstrap-server @ --topic empty --num-cluster-nodes 1 --offsets-for-times-supported true \
         --cluster-id-supported true --create-topics-supported true --describe-acls-supported true \
         --describe-configs-supported true --idempotent-producer-supported true \
         --expect-record-too-large-exception false",
        "SUCCESS",
    ),
    tool(
        "org.apache.kafka.tools.ClientMetricsCommand",
        "kafka-client-metrics",
        "",
        "--bootstrap-server @ --alter --name all --metrics org.apache.kafka --interval 1000",
        "resource type 16 has no configuration here",
    )
    .remark("No: ketcd does not collect the metrics of clients. `InvalidRequestException`"),
    tool(
        "org.apache.kafka.tools.MetadataQuorumCommand",
        "kafka-metadata-quorum",
        "`ketcd cluster health`",
        "--bootstrap-server @ describe --status",
        "does not support DESCRIBE_QUORUM",
    )
    .remark("No: the metadata is in etcd, see `etcdctl endpoint status`. `UnsupportedVersionException`"),
    tool("kafka.tools.StorageTool", "kafka-storage", "", "random-uuid", "")
        .remark("Not needed: a broker formats its directories itself"),
    tool(
        "org.apache.kafka.tools.JmxTool",
        "kafka-jmx",
        "",
        "--jmx-url service:jmx:rmi:///jndi/rmi://@/jmxrmi --one-time",
        "Could not connect to JMX url",
    )
    .in_own_jvm()
    .remark("No: ketcd has no JVM. Its metrics are at `/metrics` of the admin port"),
    tool(
        "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
        "kafka-share-groups",
        "`ketcd group`",
        "--bootstrap-server @ --reset-offsets --group shared --topic tools --to-latest --execute",
        "NEW-OFFSET",
    ),
    tool(
        "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
        "kafka-console-share-consumer",
        "",
        "--bootstrap-server @ --topic tools --group console-share --max-messages 1 \
         --timeout-ms 120000",
        "Processed a total of 1 messages",
    )
    .in_own_jvm(),
    tool(
        "org.apache.kafka.tools.ShareConsumerPerformance",
        "kafka-share-consumer-perf-test",
        "",
        "--bootstrap-server @ --topic tools --group measured --num-records 50 --timeout 120000",
        "data.consumed.in.nMsg",
    ),
    tool(
        "org.apache.kafka.tools.VerifiableShareConsumer",
        "kafka-verifiable-share-consumer",
        "",
        "--bootstrap-server @ --topic tools --group-id verifiable-share --max-messages 1 \
         --offset-reset-strategy earliest",
        "offsets_acknowledged",
    )
    .in_own_jvm(),
    tool(
        "org.apache.kafka.tools.streams.StreamsGroupCommand",
        "kafka-streams-groups",
        "",
        "--bootstrap-server @ --list --state",
        "STATE",
    ),
    tool(
        "org.apache.kafka.tools.ConnectPluginPath",
        "connect-plugin-path",
        "",
        "list --plugin-path EMPTY",
        "pluginName",
    )
    .remark("It needs no broker"),
    tool(
        "org.apache.kafka.tools.OAuthCompatibilityTool",
        "",
        "",
        "",
        "sasl.oauthbearer.token.endpoint.url value is required",
    )
    .remark("It needs no broker"),
    tool("kafka.tools.TestRaftServer", "", "", "--help", "Standalone raft server")
        .remark("Not needed: it tests Kafka's own metadata quorum"),
];

/// The table of [`DOCUMENT`]: the tools that have a script.
pub fn table() -> String {
    let mut text = "| tool | command of ketcd | remark |\n|---|---|---|\n".to_owned();
    for Tool { script, ketcd, remark, .. } in TABLE.iter().filter(|tool| !tool.script.is_empty()) {
        text += &format!("| `{script}` | {ketcd} | {remark} |\n");
    }
    text
}
