package ketcd.adapter;

import static org.apache.kafka.common.requests.ListOffsetsRequest.CONSUMER_REPLICA_ID;
import static org.apache.kafka.common.requests.ListOffsetsRequest.DEBUGGING_REPLICA_ID;
import static org.apache.kafka.common.requests.ListOffsetsRequest.EARLIEST_TIMESTAMP;
import static org.apache.kafka.common.requests.ListOffsetsRequest.LATEST_TIMESTAMP;

import java.io.File;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import kafka.cluster.Partition;
import ketcd.adapter.StandIn.Call;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.message.DescribeProducersResponseData.ProducerState;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.ProducerStateEntry;
import org.apache.kafka.storage.internals.log.UnifiedLog;

/** Stands in for the Partition and the UnifiedLog that a broker has for one replica. */
record Replica(Broker broker, TopicPartition partition) {
    /** Returns null if the broker has no such replica. */
    Partition asPartition() throws Exception {
        return isAssigned() ? StandIn.create(Partition.class, this::answerAsPartition) : null;
    }

    /** Returns null if the broker has neither the replica nor a folder of it. */
    UnifiedLog asLog() throws Exception {
        // ketcd creates the folder of a replica for its first record.
        boolean exists = folder().exists() || isAssigned();
        return exists ? StandIn.create(UnifiedLog.class, this::answerAsLog) : null;
    }

    private boolean isAssigned() throws IOException {
        MetadataResponsePartition state = broker.isRunning() ? state() : null;
        return state != null && state.replicaNodes().contains(broker.config.nodeId());
    }

    private MetadataResponsePartition state() throws IOException {
        return broker.metadata.partition(partition);
    }

    private boolean isLeader() throws IOException {
        MetadataResponsePartition state = state();
        return state != null && state.leaderId() == broker.config.nodeId();
    }

    private Object answerAsPartition(Call call) throws Exception {
        return switch (call.method()) {
            case "log" -> call.optional(asLog());
            case "localLogOrException" -> asLog();
            case "isLeader" -> isLeader();
            case "leaderLogIfLocal" -> call.optional(isLeader() ? asLog() : null);
            case "leaderIdIfLocal" -> call.optional(isLeader() ? broker.config.nodeId() : null);
            case "leaderReplicaIdOpt" -> call.optional(state().leaderId());
            case "getLeaderEpoch" -> state().leaderEpoch();
            default -> StandIn.UNKNOWN;
        };
    }

    private Object answerAsLog(Call call) throws Exception {
        return switch (call.method()) {
            case "dir" -> folder();
            case "parentDir" -> folder().getParent();
            case "topicPartition" -> partition;
            case "config" -> new LogConfig(broker.requests.allTopicSettings(partition.topic()));
            case "logStartOffset", "localLogStartOffset" -> offset(EARLIEST_TIMESTAMP, DEBUGGING_REPLICA_ID);
            case "logEndOffset" -> offset(LATEST_TIMESTAMP, DEBUGGING_REPLICA_ID);
            case "highWatermark" -> offset(LATEST_TIMESTAMP, CONSUMER_REPLICA_ID);
            case "producerStateManager" -> call.resultAnsweredBy(this::answerAsProducerStateManager);
            default -> StandIn.UNKNOWN;
        };
    }

    /** Returns the folder of the replica, or its name in the first log directory if it has none yet. */
    private File folder() {
        String name = partition.toString();
        List<File> places = broker.logDirs().stream().map(dir -> new File(dir, name)).toList();
        return places.stream().filter(File::exists).findAny().orElse(places.get(0));
    }

    private long offset(long timestamp, int replicaId) throws IOException {
        var listed = broker.requests.listOffset(partition, timestamp, replicaId);
        if (listed.errorCode() == 0) {
            return listed.offset();
        }

        // A follower that refuses ListOffsets still tells its start and its high watermark in a Fetch.
        Broker leader = broker.cluster.brokers.get(state().leaderId());
        long start = leader.requests.listOffset(partition, EARLIEST_TIMESTAMP, CONSUMER_REPLICA_ID).offset();
        var fetched = broker.requests.fetchFromReplica(partition, start);
        return timestamp == EARLIEST_TIMESTAMP ? fetched.logStartOffset() : fetched.highWatermark();
    }

    private Object answerAsProducerStateManager(Call call) throws Exception {
        if (!call.method().equals("activeProducers")) {
            return StandIn.UNKNOWN;
        }

        Map<Long, ProducerStateEntry> producers = new HashMap<>();
        for (ProducerState producer : broker.requests.producers(partition)) {
            producers.put(producer.producerId(), asEntry(producer));
        }
        return producers;
    }

    private static ProducerStateEntry asEntry(ProducerState producer) throws Exception {
        return StandIn.create(ProducerStateEntry.class, call -> switch (call.method()) {
            case "producerId" -> producer.producerId();
            case "producerEpoch" -> (short) producer.producerEpoch();
            default -> StandIn.UNKNOWN;
        });
    }
}
