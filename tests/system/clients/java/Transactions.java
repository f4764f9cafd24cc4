import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The commands about transactions; `transactions/mod.rs` describes them. */
class Transactions {
    final String bootstrap;
    final Map<String, KafkaProducer<byte[], byte[]>> producers = new HashMap<>();
    /** The producers with a transaction that has not ended. */
    final Set<String> begun = new HashSet<>();

    Transactions(String bootstrap) {
        this.bootstrap = bootstrap;
    }

    /** Returns false if this is not a command about transactions. */
    boolean run(JsonNode c, ObjectNode answer) throws Exception {
        String name = c.path("producer").asText();
        switch (c.get("do").asText()) {
            case "transaction_open" -> producers.put(name, open(c.get("id").asText()));
            case "transaction_send" -> {
                if (begun.add(name)) {
                    producers.get(name).beginTransaction();
                }
                int first = c.get("first").asInt();
                send(producers.get(name), c.get("topic").asText(), c.get("partitions").asInt(),
                    IntStream.range(first, first + c.get("count").asInt()).boxed().toList());
            }
            case "transaction_end" -> {
                begun.remove(name);
                end(producers.get(name), c);
            }
            case "transaction_copy" -> copy(c);
            case "read_numbers" -> readNumbers(c, answer);
            default -> {
                return false;
            }
        }
        return true;
    }

    KafkaProducer<byte[], byte[]> open(String id) {
        KafkaProducer<byte[], byte[]> producer = new KafkaProducer<>(
            Map.of("bootstrap.servers", bootstrap, "transactional.id", id, "transaction.timeout.ms", 600_000),
            new ByteArraySerializer(), new ByteArraySerializer());
        producer.initTransactions();
        return producer;
    }

    static void send(KafkaProducer<byte[], byte[]> producer, String topic, int partitions, List<Integer> numbers)
        throws Exception {
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (int number : numbers) {
            byte[] value = Integer.toString(number).getBytes(StandardCharsets.US_ASCII);
            sent.add(producer.send(new ProducerRecord<>(topic, number % partitions, null, value)));
        }
        producer.flush();
        for (Future<RecordMetadata> one : sent) {
            one.get();
        }
    }

    static void end(KafkaProducer<byte[], byte[]> producer, JsonNode c) {
        if (c.get("outcome").asText().equals("commit")) {
            producer.commitTransaction();
        } else {
            producer.abortTransaction();
        }
    }

    KafkaConsumer<byte[], byte[]> consumer(boolean committed, Map<String, Object> more) {
        Map<String, Object> config = new HashMap<>(more);
        config.put("bootstrap.servers", bootstrap);
        config.put("isolation.level", committed ? "read_committed" : "read_uncommitted");
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", false);
        return new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    static List<ConsumerRecord<byte[], byte[]>> atLeast(int count, KafkaConsumer<byte[], byte[]> consumer) {
        List<ConsumerRecord<byte[], byte[]>> records = new ArrayList<>();
        long deadline = System.nanoTime() + Agent.TIMEOUT.toNanos();
        while (records.size() < count) {
            if (System.nanoTime() > deadline) {
                throw new IllegalStateException(records.size() + " of " + count + " records after " + Agent.TIMEOUT);
            }
            consumer.poll(Duration.ofMillis(200)).forEach(records::add);
        }
        return records;
    }

    static int number(ConsumerRecord<byte[], byte[]> record) {
        return Integer.parseInt(new String(record.value(), StandardCharsets.US_ASCII));
    }

    void copy(JsonNode c) throws Exception {
        try (KafkaProducer<byte[], byte[]> producer = open(c.get("id").asText());
            KafkaConsumer<byte[], byte[]> consumer = consumer(true, Map.of("group.id", c.get("group").asText()))) {
            consumer.subscribe(List.of(c.get("topic").asText()));
            List<ConsumerRecord<byte[], byte[]>> records = atLeast(c.get("count").asInt(), consumer);
            Map<TopicPartition, OffsetAndMetadata> next = new HashMap<>();
            records.forEach(r -> next.put(new TopicPartition(r.topic(), r.partition()), new OffsetAndMetadata(r.offset() + 1)));
            producer.beginTransaction();
            send(producer, c.get("to").asText(), c.get("partitions").asInt(), records.stream().map(Transactions::number).toList());
            producer.sendOffsetsToTransaction(next, consumer.groupMetadata());
            end(producer, c);
        }
    }

    void readNumbers(JsonNode c, ObjectNode answer) {
        ArrayNode numbers = answer.putArray("numbers");
        List<TopicPartition> partitions = new ArrayList<>();
        for (int partition = 0; partition < c.get("partitions").asInt(); partition++) {
            numbers.addArray();
            partitions.add(new TopicPartition(c.get("topic").asText(), partition));
        }
        try (KafkaConsumer<byte[], byte[]> consumer = consumer(c.get("committed").asBoolean(), Map.of())) {
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            atLeast(c.get("count").asInt(), consumer).forEach(r -> ((ArrayNode) numbers.get(r.partition())).add(number(r)));
        }
    }
}
