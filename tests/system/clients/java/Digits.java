import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/**
 * Kafka Streams' word count with exactly-once processing. The words are the digits of the numbers in `topic`. Each new
 * count of digit `d` is written to partition `d` of `to`, so that partition contains 1, 2, 3, ...
 * `settings` adds to the application's configuration.
 */
class Digits {
    final KafkaStreams streams;
    final Queue<String> failed = new ConcurrentLinkedQueue<>();

    Digits(String bootstrap, JsonNode c) {
        StreamsBuilder builder = new StreamsBuilder();
        KStream<String, String> numbers = builder.stream(c.get("topic").asText());
        numbers.flatMapValues(number -> List.of(number.split("")))
            .groupBy((key, digit) -> digit)
            .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")))
            .toStream()
            .mapValues(count -> Long.toString(count))
            .to(c.get("to").asText(), Produced.streamPartitioner(
                (topic, digit, count, partitions) -> Optional.of(Set.of(Integer.parseInt(digit)))));
        Properties config = new Properties();
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrap);
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, c.get("id").asText());
        config.put(StreamsConfig.STATE_DIR_CONFIG, c.get("directory").asText());
        config.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        config.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put(StreamsConfig.consumerPrefix("auto.offset.reset"), "earliest");
        // On a busy machine, every transaction can take longer than the default of 10 seconds.
        config.put(StreamsConfig.producerPrefix("transaction.timeout.ms"), 60_000);
        // Every count is written, not only the last one before a commit.
        config.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0);
        c.path("settings").properties().forEach(setting -> config.put(setting.getKey(), setting.getValue().asText()));
        streams = new KafkaStreams(builder.build(), config);
        streams.setUncaughtExceptionHandler(error -> {
            failed.add(error.toString());
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
    }

    void stop(ObjectNode answer) {
        answer.put("closed", streams.close(Agent.TIMEOUT));
        failed.forEach(answer.putArray("failed")::add);
    }
}
