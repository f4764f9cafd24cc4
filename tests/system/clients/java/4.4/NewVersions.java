import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/** Uses the APIs that have new versions in Kafka 4.4, and prints what it sees. Argument: BOOTSTRAP. */
public class NewVersions {
    public static void main(String[] arguments) throws Exception {
        String servers = arguments[0];
        Map<String, Object> ofGroup = Map.of("bootstrap.servers", servers, "group.id", "g", "group.protocol", "consumer",
            "enable.auto.commit", false, "auto.offset.reset", "earliest");
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", servers));
             var producer = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", servers, "transactional.id", "x"),
                 new StringSerializer(), new StringSerializer())) {
            admin.createTopics(List.of(new NewTopic("t", 1, (short) 1))).all().get();
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>("t", "v")).get();
            try (var consumer = new KafkaConsumer<>(ofGroup, new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(List.of("t"));
                while (consumer.poll(Duration.ofMillis(100)).isEmpty()) continue;
                var partition = new TopicPartition("t", 0);
                producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(1)), consumer.groupMetadata());
                producer.commitTransaction();
                System.out.println("committed " + consumer.committed(Set.of(partition)).get(partition).offset());
                delete(admin);
            }
            delete(admin);
        }
    }

    static void delete(Admin admin) throws InterruptedException {
        try {
            admin.deleteConsumerGroups(List.of("g")).all().get();
            System.out.println("deleted");
        } catch (ExecutionException refused) {
            System.out.println(refused.getCause().getClass().getSimpleName() + ": " + refused.getCause().getMessage());
        }
    }
}
