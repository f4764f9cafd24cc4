import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Arguments: address, topic, trusted certificate. Prints the transactions a second. */
class WideTransactions {
    static final int PRODUCERS = 12;
    static final int WARM_UP_S = 60;
    static final int MEASURED_S = 20;
    static final AtomicLong COMMITTED = new AtomicLong();

    public static void main(String[] arguments) throws InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        for (int number = 0; number < PRODUCERS; number++) {
            Map<String, Object> settings = Map.of(
                    "bootstrap.servers", arguments[0],
                    "transactional.id", "wide-" + number,
                    "security.protocol", "SSL",
                    "ssl.truststore.type", "PEM",
                    "ssl.truststore.location", arguments[2]);
            new Thread(() -> produce(settings, arguments[1])).start();
        }

        Thread.sleep(WARM_UP_S * 1000);
        long before = COMMITTED.get();
        Thread.sleep(MEASURED_S * 1000);
        System.out.println((double) (COMMITTED.get() - before) / MEASURED_S);
        System.exit(0);
    }

    static void produce(Map<String, Object> settings, String topic) {
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        producer.initTransactions();
        int partitions = producer.partitionsFor(topic).size();
        while (true) {
            producer.beginTransaction();
            for (int partition = 0; partition < partitions; partition++) {
                producer.send(new ProducerRecord<>(topic, partition, null, new byte[100]));
            }
            // On full cores, the client otherwise sometimes sends the commit before its records.
            producer.flush();
            producer.commitTransaction();
            COMMITTED.incrementAndGet();
        }
    }
}
