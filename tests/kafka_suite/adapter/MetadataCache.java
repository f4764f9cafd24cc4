package ketcd.adapter;

import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.MetadataResponseData;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponseTopic;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.metadata.LeaderRecoveryState;

/** Stands in for the metadata cache of a broker, with the answers of that broker to Metadata requests. */
final class MetadataCache implements StandIn {
    private final Broker broker;

    /** Tests also ask the cache of a stopped broker, which keeps what it knew last. */
    private volatile MetadataResponseData lastResponse = new MetadataResponseData();

    MetadataCache(Broker broker) {
        this.broker = broker;
    }

    @Override
    public Object answer(Call call) throws IOException {
        return switch (call.method()) {
            case "contains" -> contains(call.argument(0));
            case "getAllTopics" -> topicIds().keySet();
            case "getTopicId" -> topicIds().getOrDefault(call.<String>argument(0), Uuid.ZERO_UUID);
            case "topicNamesToIds" -> topicIds();
            case "topicConfig" -> broker.requests.overriddenTopicSettings(call.argument(0));
            case "numPartitions" -> call.optional(partitionCount(call.argument(0)));
            case "getLeaderAndIsr" -> call.optional(leaderAndIsr(partitionIn(call)));
            case "getPartitionLeaderEndpoint" -> call.optional(leader(partitionIn(call), call.argument(2)));
            case "getPartitionReplicaEndpoints" -> liveReplicas(call.argument(0), call.argument(1));
            case "hasAliveBroker" -> current().brokers().find(call.<Integer>argument(0)) != null;
            case "getAliveBrokerNode" -> call.optional(liveNodes(call.argument(1)).get(call.argument(0)));
            case "getAliveBrokerNodes" -> List.copyOf(liveNodes(call.argument(0)).values());
            default -> UNKNOWN;
        };
    }

    MetadataResponseData current() throws IOException {
        if (broker.isRunning()) {
            lastResponse = broker.requests.metadata(null);
        }
        return lastResponse;
    }

    Map<String, Uuid> topicIds() throws IOException {
        Map<String, Uuid> ids = new HashMap<>();
        current().topics().forEach(topic -> ids.put(topic.name(), topic.topicId()));
        return ids;
    }

    /** Returns null if the broker does not know the partition. */
    MetadataResponsePartition partition(TopicPartition wanted) throws IOException {
        MetadataResponseTopic topic = current().topics().find(wanted.topic());
        if (topic == null) {
            return null;
        }
        return topic.partitions().stream()
            .filter(partition -> partition.partitionIndex() == wanted.partition())
            .findAny().orElse(null);
    }

    private MetadataResponsePartition partitionIn(Call call) throws IOException {
        return partition(new TopicPartition(call.argument(0), call.<Integer>argument(1)));
    }

    private boolean contains(Object topicOrPartition) throws IOException {
        if (topicOrPartition instanceof TopicPartition wanted) {
            return partition(wanted) != null;
        }
        return topicIds().containsKey(topicOrPartition);
    }

    private Integer partitionCount(String name) throws IOException {
        MetadataResponseTopic topic = current().topics().find(name);
        return topic == null ? null : topic.partitions().size();
    }

    private static LeaderAndIsr leaderAndIsr(MetadataResponsePartition partition) {
        if (partition == null) {
            return null;
        }
        // No response has the partition's epoch.
        int partitionEpoch = 0;
        return new LeaderAndIsr(partition.leaderId(), partition.leaderEpoch(), partition.isrNodes(),
            LeaderRecoveryState.RECOVERED, partitionEpoch);
    }

    private Node leader(MetadataResponsePartition partition, ListenerName listener) throws IOException {
        if (partition == null) {
            return null;
        }
        return liveNodes(listener).getOrDefault(partition.leaderId(), Node.noNode());
    }

    private Map<Integer, Node> liveReplicas(TopicPartition wanted, ListenerName listener) throws IOException {
        MetadataResponsePartition partition = partition(wanted);
        Map<Integer, Node> nodes = liveNodes(listener);
        nodes.keySet().retainAll(partition == null ? List.of() : partition.replicaNodes());
        return nodes;
    }

    /** The response has the ports of the adapter's listener, so those of the wanted one are looked up. */
    private Map<Integer, Node> liveNodes(ListenerName listener) throws IOException {
        Map<Integer, Node> nodes = new HashMap<>();
        for (var live : current().brokers()) {
            int port = broker.cluster.brokers.get(live.nodeId()).port(listener);
            nodes.put(live.nodeId(), new Node(live.nodeId(), "localhost", port));
        }
        return nodes;
    }
}
