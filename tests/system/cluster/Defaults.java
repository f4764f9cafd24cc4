import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java client with its default settings. `tests/harness/src/links/clients.rs` says what it does and prints. An object is one flow. */
class Defaults {
    static final List<Integer> PARTITIONS = List.of(0, 1, 2);
    static final Duration PACE = Duration.ofMillis(300);
    static final String PADDING = "z".repeat(2000);

    final String name;
    final String client;
    final int first;
    final Map<String, Object> settings;
    long next;

    Defaults(String[] arguments, String name, Map<String, Object> ownSettings) {
        this.name = name;
        client = "java " + name;
        first = Integer.parseInt(arguments[2]);
        settings = new HashMap<>(ownSettings);
        settings.put("bootstrap.servers", arguments[1]);
    }

    static void run(String[] arguments, BlockingQueue<String> commands) throws InterruptedException {
        Map<String, Object> acksAll = arguments.length > 6 ? Map.of("request.timeout.ms", arguments[6]) : Map.of();
        var acksOne = new HashMap<>(acksAll);
        acksOne.put("acks", "1");

        new Defaults(arguments, "acks-all", acksAll).start(Defaults::produce);
        new Defaults(arguments, "acks-1", acksOne).start(Defaults::produce);
        new Defaults(arguments, "transactions", Map.of("transactional.id", arguments[3])).start(Defaults::transact);
        new Defaults(arguments, "group", Map.of("group.id", arguments[4])).start(Defaults::readInGroup);
        new Defaults(arguments, "share", Map.of("group.id", arguments[5])).start(Defaults::readInShareGroup);
        commands.take();
    }

    void start(Consumer<Defaults> flow) {
        new Thread(() -> flow.accept(this), name).start();
    }

    void repeat(Runnable step) {
        while (true) {
            try {
                step.run();
            } catch (KafkaException failure) {
                Load.error(client, failure + ", caused by " + failure.getCause());
            }
            LockSupport.parkNanos(PACE.toNanos());
        }
    }

    void produce() {
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        repeat(() -> {
            long number = next++;
            PARTITIONS.forEach(partition -> producer.send(record(partition, number), (metadata, failure) -> {
                if (failure == null) {
                    noteAck(partition, number);
                } else {
                    Load.error(client, failure.toString());
                }
            }));
        });
    }

    /** After an error a new producer takes over, which aborts the open transaction. */
    void transact() {
        repeat(() -> {
            var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
            try {
                producer.initTransactions();
                while (true) {
                    long number = next++;
                    producer.beginTransaction();
                    PARTITIONS.forEach(partition -> producer.send(record(partition, number)));
                    producer.commitTransaction();
                    PARTITIONS.forEach(partition -> noteAck(partition, number));
                    LockSupport.parkNanos(PACE.toNanos());
                }
            } finally {
                producer.close(Duration.ZERO);
            }
        });
    }

    void readInGroup() {
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("acks-all"));
        repeat(() -> {
            var records = consumer.poll(Duration.ofSeconds(1));
            consumer.commitSync();
            records.partitions().forEach(partition -> noteCommit(records, partition));
        });
    }

    void readInShareGroup() {
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("acks-all"));
        repeat(() -> {
            var records = consumer.poll(Duration.ofSeconds(1));
            consumer.commitSync().forEach((partition, failure) -> failure.ifPresentOrElse(
                error -> Load.error(client, error.toString()),
                () -> noteCommit(records, partition.topicPartition())));
        });
    }

    ProducerRecord<String, String> record(int partition, long number) {
        return new ProducerRecord<>(name, partition, null, (first + partition) + "/" + number + "/" + PADDING);
    }

    void noteAck(int partition, long number) {
        note(Load.line(client, "send").put("partition", partition).put("producer", first + partition).put("first", number).put("count", 1));
    }

    void noteCommit(ConsumerRecords<String, String> records, TopicPartition partition) {
        var read = records.records(partition);
        if (!read.isEmpty()) {
            note(Load.line(client, "commit").put("partition", partition.partition()).put("offset", read.get(read.size() - 1).offset() + 1));
        }
    }

    static void note(ObjectNode line) {
        Load.write(line.put("state", "ok"));
        Load.OUT.flush();
    }
}
