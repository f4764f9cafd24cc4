import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** What client.py does, with Apache Kafka's own client. */
class Client {
    static final int TIME_LIMIT_S = 120;
    static final Random RANDOM = new Random(1);
    static final List<byte[]> EVENTS = IntStream.range(0, 1000).mapToObj(number -> event()).toList();

    final String topic;
    final int groups;
    final KafkaProducer<byte[], byte[]> producer;
    /** In nanoseconds, of the records of each poll. */
    final BlockingQueue<long[]> latencies = new LinkedBlockingQueue<>();

    Client(Map<String, Object> common, String topic, int groups) {
        this.topic = topic;
        this.groups = groups;
        Map<String, Object> settings = new HashMap<>(common);
        settings.put("compression.type", "lz4");
        producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());

        for (int group = 0; group < groups; group++) {
            String id = topic + "-" + group;
            new Thread(() -> consume(common, id)).start();
        }
    }

    static byte[] event() {
        var fields = IntStream.range(0, 16).mapToObj(i -> "\"field_" + i + "\": \"value " + RANDOM.nextInt(1 << 24) + "\"");
        return fields.collect(Collectors.joining(", ", "{", "}")).getBytes(StandardCharsets.US_ASCII);
    }

    void consume(Map<String, Object> common, String group) {
        Map<String, Object> settings = new HashMap<>(common);
        settings.put("group.id", group);
        settings.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));

        while (true) {
            var records = consumer.poll(Duration.ofSeconds(1));
            long now = System.nanoTime();
            var ofPoll = LongStream.builder();
            records.forEach(record -> ofPoll.add(now - ByteBuffer.wrap(record.value()).getLong()));
            if (!records.isEmpty()) {
                latencies.add(ofPoll.build().toArray());
            }
        }
    }

    void produce(Integer partition, int number, long due) {
        byte[] event = EVENTS.get(number % EVENTS.size());
        byte[] value = ByteBuffer.allocate(Long.BYTES + event.length).putLong(due).put(event).array();
        byte[] key = Integer.toString(number).getBytes(StandardCharsets.US_ASCII);
        producer.send(new ProducerRecord<>(topic, partition, key, value));
    }

    /** Waits until each group has read so many records. The result is sorted. */
    long[] latenciesOf(int records) throws Exception {
        var all = LongStream.builder();
        for (int left = records * groups; left > 0; ) {
            long[] next = latencies.poll(TIME_LIMIT_S, TimeUnit.SECONDS);
            if (next == null) {
                throw new TimeoutException("the records do not arrive");
            }
            LongStream.of(next).forEach(all);
            left -= next.length;
        }
        return all.build().sorted().toArray();
    }

    long[] run(int rate, int seconds) throws Exception {
        long start = System.nanoTime();
        for (int sent = 0; sent < rate * seconds; sent++) {
            long due = start + sent * 1_000_000_000L / rate;
            while (System.nanoTime() < due) {
                Thread.sleep(1);
            }
            produce(null, sent, due);
        }
        return latenciesOf(rate * seconds);
    }

    static void serve(String[] arguments) throws Exception {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
        if (arguments.length > 4) {
            settings.putAll(Map.of("security.protocol", "SSL", "ssl.truststore.type", "PEM", "ssl.truststore.location", arguments[4]));
        }

        var client = new Client(settings, arguments[1], Integer.parseInt(arguments[3]));
        int partitions = Integer.parseInt(arguments[2]);
        for (int partition = 0; partition < partitions; partition++) {
            client.produce(partition, partition, 0);
        }
        client.latenciesOf(partitions);
        System.out.println("ready");

        var lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.US_ASCII));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split(" ");
            long[] sorted = client.run(Integer.parseInt(words[0]), Integer.parseInt(words[1]));
            System.out.println(sorted[sorted.length / 2] / 1e6 + " " + sorted[(int) (sorted.length * 99L / 100)] / 1e6);
        }
    }

    public static void main(String[] arguments) {
        try {
            serve(arguments);
        } catch (Exception error) {
            error.printStackTrace();
        }
        // The consumers never end.
        Runtime.getRuntime().halt(0);
    }
}
