package ketcd.adapter;

import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.function.Predicate;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.DescribeClientQuotasRequestData;
import org.apache.kafka.common.message.DescribeClientQuotasResponseData;
import org.apache.kafka.common.message.DescribeConfigsRequestData;
import org.apache.kafka.common.message.DescribeConfigsResponseData;
import org.apache.kafka.common.message.DescribeConfigsResponseData.DescribeConfigsResourceResult;
import org.apache.kafka.common.message.DescribeDelegationTokenRequestData;
import org.apache.kafka.common.message.DescribeDelegationTokenResponseData;
import org.apache.kafka.common.message.DescribeProducersRequestData;
import org.apache.kafka.common.message.DescribeProducersResponseData;
import org.apache.kafka.common.message.FetchRequestData;
import org.apache.kafka.common.message.FetchResponseData;
import org.apache.kafka.common.message.ListOffsetsRequestData;
import org.apache.kafka.common.message.ListOffsetsResponseData;
import org.apache.kafka.common.message.MetadataRequestData;
import org.apache.kafka.common.message.MetadataResponseData;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.DescribeConfigsResponse.ConfigSource;
import org.apache.kafka.common.requests.ListOffsetsRequest;
import org.apache.kafka.common.utils.Utils;

/** The requests with which the adapter learns from one broker what a test would read in Kafka's memory. */
final class Requests {
    private final Listeners listeners;
    private Connection connection;

    Requests(Listeners listeners) {
        this.listeners = listeners;
    }

    synchronized <T> T ask(ApiMessage request, int version) throws IOException {
        try {
            return askOnce(request, version);
        } catch (IOException maybeClosedWhileIdle) {
            disconnect();
            return askOnce(request, version);
        }
    }

    private <T> T askOnce(ApiMessage request, int version) throws IOException {
        if (connection == null) {
            connection = listeners.connectAsAdapter();
        }
        return connection.ask(request, version);
    }

    synchronized void disconnect() {
        Utils.closeQuietly(connection, "connection");
        connection = null;
    }

    /** Null stands for all topics. */
    MetadataResponseData metadata(List<MetadataRequestData.MetadataRequestTopic> topics) throws IOException {
        return ask(new MetadataRequestData().setTopics(topics).setAllowAutoTopicCreation(false), 12);
    }

    ListOffsetsResponseData.ListOffsetsPartitionResponse listOffset(
        TopicPartition partition, long timestamp, int replicaId) throws IOException {
        var wanted = new ListOffsetsRequestData.ListOffsetsPartition()
            .setPartitionIndex(partition.partition()).setTimestamp(timestamp);
        var topic = new ListOffsetsRequestData.ListOffsetsTopic()
            .setName(partition.topic()).setPartitions(List.of(wanted));
        var request = new ListOffsetsRequestData().setReplicaId(replicaId).setTopics(List.of(topic));

        ListOffsetsResponseData response = ask(request, 7);
        return response.topics().get(0).partitions().get(0);
    }

    FetchResponseData.PartitionData fetchFromReplica(TopicPartition partition, long offset)
        throws IOException {
        var wanted = new FetchRequestData.FetchPartition()
            .setPartition(partition.partition()).setFetchOffset(offset);
        var topic = new FetchRequestData.FetchTopic()
            .setTopic(partition.topic()).setPartitions(List.of(wanted));
        var request = new FetchRequestData()
            .setReplicaId(ListOffsetsRequest.DEBUGGING_REPLICA_ID).setTopics(List.of(topic));

        FetchResponseData response = ask(request, 12);
        return response.responses().get(0).partitions().get(0);
    }

    List<DescribeProducersResponseData.ProducerState> producers(TopicPartition partition) throws IOException {
        var topic = new DescribeProducersRequestData.TopicRequest()
            .setName(partition.topic()).setPartitionIndexes(List.of(partition.partition()));
        var request = new DescribeProducersRequestData().setTopics(List.of(topic));

        DescribeProducersResponseData response = ask(request, 0);
        return response.topics().get(0).partitions().get(0).activeProducers();
    }

    Properties allTopicSettings(String topic) throws IOException {
        return topicSettings(topic, setting -> true);
    }

    Properties overriddenTopicSettings(String topic) throws IOException {
        return topicSettings(topic, setting -> setting.configSource() == ConfigSource.TOPIC_CONFIG.id());
    }

    private Properties topicSettings(String topic, Predicate<DescribeConfigsResourceResult> isWanted)
        throws IOException {
        var resource = new DescribeConfigsRequestData.DescribeConfigsResource()
            .setResourceType(ConfigResource.Type.TOPIC.id())
            .setResourceName(topic)
            .setConfigurationKeys(null);
        var request = new DescribeConfigsRequestData().setResources(List.of(resource));
        DescribeConfigsResponseData response = ask(request, 4);

        var settings = new Properties();
        for (DescribeConfigsResourceResult setting : response.results().get(0).configs()) {
            if (setting.value() != null && isWanted.test(setting)) {
                settings.put(setting.name(), setting.value());
            }
        }
        return settings;
    }

    List<DescribeDelegationTokenResponseData.DescribedDelegationToken> tokens() throws IOException {
        var request = new DescribeDelegationTokenRequestData().setOwners(null);
        DescribeDelegationTokenResponseData response = ask(request, 3);
        return response.tokens();
    }

    Optional<Double> mutationQuota(String user) throws IOException {
        var filter = new DescribeClientQuotasRequestData.ComponentData().setEntityType("user").setMatch(user);
        var request = new DescribeClientQuotasRequestData().setComponents(List.of(filter));

        DescribeClientQuotasResponseData response = ask(request, 1);
        return response.entries().stream()
            .flatMap(entry -> entry.values().stream())
            .filter(quota -> quota.key().equals("controller_mutation_rate"))
            .map(quota -> quota.value())
            .findAny();
    }
}
