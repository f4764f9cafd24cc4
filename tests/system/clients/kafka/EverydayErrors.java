import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.admin.AlterConfigOp.OpType;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;

/** Makes the mistakes that applications make every day, and prints a line with each answer of the single broker at args[0]. */
public class EverydayErrors {
    static final ConfigResource ORDERS = topic("my.orders");
    static final ConfigResource BROKER = new ConfigResource(ConfigResource.Type.BROKER, "1");
    static final ConfigResource ALL_BROKERS = new ConfigResource(ConfigResource.Type.BROKER, "");

    static Admin admin;

    public static void main(String[] args) throws Exception {
        try (Admin created = Admin.create(Map.of("bootstrap.servers", args[0]))) {
            admin = created;
            topics();
            partitions();
            settings();
            deletedSettings();
            others();
        }
    }

    static void topics() throws Exception {
        for (String name : List.of("my.orders", "my.orders", "my_orders", "a b", "", ".", "..", "x".repeat(250), "__cluster_metadata")) {
            create(new NewTopic(name, 2, (short) 1));
        }
        create(new NewTopic("no-partitions", 0, (short) 1));
        create(new NewTopic("no-replicas", 1, (short) 0));
        create(new NewTopic("three-replicas", 1, (short) 3));
        create(new NewTopic("unknown-broker", Map.of(0, List.of(7))));
        create(new NewTopic("broker-twice", Map.of(0, List.of(1, 1))));
        create(new NewTopic("no-partition-0", Map.of(1, List.of(1))));
        create(new NewTopic("unknown-key", 1, (short) 1).configs(Map.of("retention.mss", "1")));
        create(new NewTopic("wrong-value", 1, (short) 1).configs(Map.of("retention.ms", "long")));

        print("delete", admin.deleteTopics(List.of("missing")).all());
        print("delete by id", admin.deleteTopics(TopicCollection.ofTopicIds(List.of(new Uuid(7, 7)))).all());
        print("describe", admin.describeTopics(List.of("missing")).allTopicNames());
    }

    static void partitions() throws Exception {
        for (int count : List.of(1, 2)) {
            print("partitions " + count, admin.createPartitions(Map.of("my.orders", NewPartitions.increaseTo(count))).all());
        }
        print("partitions", admin.createPartitions(Map.of("missing", NewPartitions.increaseTo(3))).all());

        for (TopicPartition one : List.of(new TopicPartition("my.orders", 0), new TopicPartition("my.orders", 9), new TopicPartition("missing", 0))) {
            print("elect " + one, admin.electLeaders(ElectionType.PREFERRED, Set.of(one)).all());
            print("cancel " + one, admin.alterPartitionReassignments(Map.of(one, Optional.empty())).all());
            print("move " + one, admin.alterPartitionReassignments(Map.of(one, Optional.of(new NewPartitionReassignment(List.of(7))))).all());
        }
    }

    static void settings() throws Exception {
        print("describe settings", admin.describeConfigs(List.of(topic("missing"))).all());
        alter(topic("missing"), OpType.SET, "retention.ms", "1");
        for (String setting : List.of("nonsense=1", "retention.ms=long", "retention.ms=-5", "cleanup.policy=never", "compression.type=zip",
                "min.insync.replicas=0", "segment.bytes=5", "max.message.bytes=3000000000", "unclean.leader.election.enable=maybe",
                "min.cleanable.dirty.ratio=2", "message.timestamp.type=now")) {
            alter(ORDERS, OpType.SET, setting.split("=")[0], setting.split("=")[1]);
        }
        alter(ORDERS, OpType.SET, "retention.ms", null);
        alter(ORDERS, OpType.APPEND, "retention.ms", "1");
        alter(BROKER, OpType.SET, "node.id", "2");
    }

    static void deletedSettings() throws Exception {
        for (String setting : List.of("retention.ms=5000", "cleanup.policy=compact", "min.insync.replicas=2", "segment.bytes=2000000")) {
            setAndDelete(ORDERS, setting);
        }
        for (ConfigResource resource : List.of(BROKER, ALL_BROKERS)) {
            setAndDelete(resource, "log.retention.ms=5000");
            setAndDelete(resource, "log.cleaner.threads=2");
            setAndDelete(resource, "leader.replication.throttled.rate=5000");
        }
        setAndDelete(ORDERS, "leader.replication.throttled.replicas=*");
        setAndDelete(new ConfigResource(ConfigResource.Type.GROUP, "g"), "consumer.session.timeout.ms=50000");
    }

    static void others() throws Exception {
        print("describe group", admin.describeConsumerGroups(List.of("missing")).all());
        print("delete group", admin.deleteConsumerGroups(List.of("missing")).all());
        print("describe user", admin.describeUserScramCredentials(List.of("missing")).description("missing"));
        print("delete user", admin.alterUserScramCredentials(List.of(new UserScramCredentialDeletion("missing", ScramMechanism.SCRAM_SHA_256))).all());
        print("describe ACLs", admin.describeAcls(AclBindingFilter.ANY).values());
        print("delete ACLs", admin.deleteAcls(List.of(AclBindingFilter.ANY)).all());
    }

    static void setAndDelete(ConfigResource resource, String setting) throws Exception {
        String key = setting.split("=")[0];
        String value = setting.split("=")[1];

        // Kafka's broker learns of a change after its controller has answered.
        alter(resource, OpType.SET, key, value);
        while (!has(resource, key, value)) {
            Thread.yield();
        }
        alter(resource, OpType.DELETE, key, null);
        while (has(resource, key, value)) {
            Thread.yield();
        }

        System.out.println("afterwards: " + entry(resource, key));
    }

    static boolean has(ConfigResource resource, String key, String value) throws Exception {
        ConfigEntry entry = entry(resource, key);
        return entry != null && (value.equals(entry.value()) || entry.isSensitive());
    }

    static ConfigEntry entry(ConfigResource resource, String key) throws Exception {
        return admin.describeConfigs(List.of(resource), new DescribeConfigsOptions().includeSynonyms(true)).all().get().get(resource).get(key);
    }

    static ConfigResource topic(String name) {
        return new ConfigResource(ConfigResource.Type.TOPIC, name);
    }

    static void create(NewTopic topic) throws Exception {
        print("create " + topic.name(), admin.createTopics(List.of(topic)).all());
    }

    static void alter(ConfigResource resource, OpType type, String key, String value) throws Exception {
        AlterConfigOp change = new AlterConfigOp(new ConfigEntry(key, value), type);
        print(type + " " + resource.name() + " " + key + "=" + value, admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all());
    }

    static void print(String what, Future<?> answer) throws InterruptedException {
        try {
            answer.get();
            System.out.println(what + ": done");
        } catch (ExecutionException failed) {
            System.out.println(what + ": " + failed.getCause().getClass().getSimpleName() + ": " + failed.getCause().getMessage());
        }
    }
}
