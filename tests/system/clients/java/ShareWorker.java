import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** A member of a share group. `tests/harness/src/share_workers.rs` says what it does and prints. Arguments: BOOTSTRAP GROUP TOPIC POLL_RECORDS. */
public class ShareWorker {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1], "share.acknowledgement.mode", "explicit",
            "max.poll.records", arguments[3], "fetch.max.wait.ms", 100);
        Thread input = new Thread(() -> new Scanner(System.in).hasNext());
        input.start();
        try (var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(arguments[2]));
            while (input.isAlive()) work(consumer);
        }
    }

    static void work(KafkaShareConsumer<byte[], byte[]> consumer) {
        List<ConsumerRecord<byte[], byte[]>> finished = new ArrayList<>();
        for (var record : consumer.poll(Duration.ofMillis(100))) {
            int count = record.deliveryCount().orElseThrow();
            System.out.println("got " + record.partition() + " " + record.offset() + " " + count);
            boolean releases = record.offset() % 10 == 3 && count == 1;
            consumer.acknowledge(record, releases ? AcknowledgeType.RELEASE : record.offset() % 10 == 7 ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT);
            if (!releases) finished.add(record);
        }
        consumer.commitSync(Duration.ofSeconds(120)).forEach((partition, error) -> finished.stream()
            .filter(record -> error.isEmpty() && record.partition() == partition.partition())
            .forEach(record -> System.out.println("done " + record.partition() + " " + record.offset() + " " + record.deliveryCount().orElseThrow())));
    }
}
