package ketcd.adapter;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.ConcurrentSkipListSet;
import org.apache.kafka.test.TestUtils;

/** The brokers that a test has started with one cluster id. */
final class Cluster {
    private static final String REVISION = "ketcd_metadata_image_revision";
    private static final Map<String, Cluster> BY_ID = new ConcurrentHashMap<>();

    final String id;

    /** The cluster's name in etcd. The id would not do, because some classes give all tests the same one. */
    final String name = "test-" + UUID.randomUUID().toString().substring(0, 8);

    final Map<Integer, Broker> brokers = new ConcurrentSkipListMap<>();

    /** The first SCRAM users, each as NAME=PASSWORD. */
    final Set<String> scramUsers = new ConcurrentSkipListSet<>();

    /** The settings that the test has given to Kafka's controller. */
    volatile Map<String, Object> controllerSettings = Map.of();

    /** The test is over, so its brokers are killed, which is quicker than a controlled shutdown. */
    volatile boolean isTornDown;

    private Cluster(String id) {
        this.id = id;
    }

    static Cluster withId(String id) {
        return BY_ID.computeIfAbsent(id, Cluster::new);
    }

    static List<Cluster> all() {
        return List.copyOf(BY_ID.values());
    }

    static List<Broker> allRunningBrokers() {
        return all().stream().flatMap(cluster -> cluster.runningBrokers().stream()).toList();
    }

    List<Broker> runningBrokers() {
        return brokers.values().stream().filter(Broker::isRunning).toList();
    }

    Broker anyBroker() {
        return runningBrokers().stream().findFirst()
            .orElseThrow(() -> new StandIn.LooksIntoBroker("a controller without brokers"));
    }

    /** Waits until each broker knows all the metadata that any broker knows now. */
    void awaitSameMetadata() throws IOException, InterruptedException {
        List<Broker> running = runningBrokers();
        long newest = 0;
        for (Broker broker : running) {
            newest = Math.max(newest, broker.metric(REVISION));
        }

        long wanted = newest;
        for (Broker broker : running) {
            TestUtils.waitForCondition(
                () -> !broker.isRunning() || broker.metric(REVISION) >= wanted,
                "a broker does not reach revision " + wanted + " of etcd");
        }
    }

    /** Kills the brokers that the test has left, and forgets the cluster. */
    void remove() {
        isTornDown = true;
        brokers.values().forEach(Broker::stop);
        BY_ID.remove(id);
    }
}
