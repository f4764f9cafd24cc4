import java.io.FileReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A producer and a group member that run until they are killed. The counterpart of `staying.py run`, with the same output. */
public class Staying {
    public static void main(String[] arguments) throws Exception {
        var settings = new Properties();
        settings.load(new FileReader(arguments[0]));
        settings.putAll(Map.of("group.id", "java", "auto.offset.reset", "earliest", "delivery.timeout.ms", "900000", "max.block.ms", "900000"));
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"));

        var last = new AtomicLong(System.nanoTime());
        for (int number = 0; ; number++) {
            var value = "java-" + number;
            producer.send(new ProducerRecord<>("orders", number % 3, null, value), (at, error) -> {
                long now = System.nanoTime();
                long waited = (now - last.getAndSet(now)) / 1_000_000;
                System.out.println(error != null ? "failed " + error : "acknowledged " + at.partition() + " " + at.offset() + " " + value + " " + waited);
            });
            for (var record : consumer.poll(Duration.ZERO)) {
                System.out.println("consumed " + record.partition() + " " + record.offset() + " " + record.value());
            }
            Thread.sleep(50);
        }
    }
}
