package ketcd.adapter;

import java.lang.reflect.Field;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.NoSuchAlgorithmException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.test.TestUtils;

/** The methods that the classes of Kafka call after {@link Patch} has changed them. */
public final class Hooks {
    private static final Map<String, KeyPair> KEYS_BY_ALGORITHM = new HashMap<>();

    private Hooks() {}

    /** Asks the stand-in of an object. An object that Kafka itself has made has none. */
    public static Object ask(Object standIn, String type, String method, Object[] arguments, Class<?> result)
        throws Exception {
        if (standIn == null) {
            return StandIn.RUN_ORIGINAL;
        }
        return ((StandIn) standIn).answerOrFail(type, new StandIn.Call(method, arguments, result));
    }

    public static boolean isAnswer(Object answer) {
        return answer != StandIn.RUN_ORIGINAL;
    }

    /** Returns the stand-in of a BrokerServer or ControllerServer, or null while its constructor runs. */
    public static Object standInOfServer(Object server) throws Exception {
        Field field = server.getClass().getField(StandIn.FIELD);
        synchronized (server) {
            if (field.get(server) == null && !isUnderConstruction(server)) {
                // The new stand-in reads the server's settings, and these calls come back here.
                field.set(server, (StandIn) call -> StandIn.RUN_ORIGINAL);
                field.set(server, newStandIn(server));
            }
            return field.get(server);
        }
    }

    private static StandIn newStandIn(Object server) {
        if (server instanceof BrokerServer broker) {
            return new Broker(broker);
        }
        return new Controller((ControllerServer) server);
    }

    private static boolean isUnderConstruction(Object server) {
        String type = server.getClass().getName();
        return StackWalker.getInstance().walk(frames -> frames.anyMatch(
            frame -> frame.getMethodName().equals("<init>") && frame.getClassName().equals(type)));
    }

    /** Takes the place of a wait for the end of KRaft's metadata log. */
    public static void awaitSameMetadata() throws Exception {
        for (Cluster cluster : Cluster.all()) {
            cluster.awaitSameMetadata();
        }
    }

    /** Takes the place of a look into the quota manager, where no quota is Long.MAX_VALUE. */
    public static void awaitMutationQuota(String user, double rate) throws Exception {
        for (Broker broker : Cluster.allRunningBrokers()) {
            TestUtils.waitForCondition(
                () -> broker.requests.mutationQuota(user).orElse((double) Long.MAX_VALUE) == rate,
                "the quota of " + user + " is not " + rate);
        }
    }

    /** Takes the place of the JMX meter UncleanLeaderElectionsPerSec. */
    public static long uncleanElections() throws Exception {
        long count = 0;
        for (Broker broker : Cluster.allRunningBrokers()) {
            count += broker.metric("ketcd_replication_elections_total{won=\"unclean\"}");
        }
        return count;
    }

    public static synchronized KeyPair keyPair(String algorithm) throws NoSuchAlgorithmException {
        if (!KEYS_BY_ALGORITHM.containsKey(algorithm)) {
            KeyPairGenerator generator = KeyPairGenerator.getInstance(algorithm);
            generator.initialize(algorithm.equals("EC") ? 256 : 2048);
            KEYS_BY_ALGORITHM.put(algorithm, generator.generateKeyPair());
        }
        return KEYS_BY_ALGORITHM.get(algorithm);
    }

    public static void tearDownBegins() {
        Cluster.all().forEach(cluster -> cluster.isTornDown = true);
    }

    /** Notes the users of Kafka's formatter, which look like SCRAM-SHA-256=[name=a,password=b]. */
    public static void formatsWithScramUsers(String clusterId, List<String> arguments) {
        for (String argument : arguments) {
            String user = argument.replaceAll(".*name=\"?([^,\"]*)\"?,password=\"?([^]\"]*).*", "$1=$2");
            Cluster.withId(clusterId).scramUsers.add(user);
        }
    }

    /**
     * A test would run twice, with Kafka's controller apart and in a broker, which is the same for ketcd. The
     * set has no fixed order, so the variant with the controller in a broker could not be skipped by number.
     */
    public static Set<Type> oneClusterType(Set<Type> types) {
        return types.contains(Type.KRAFT) ? Set.of(Type.KRAFT) : types;
    }
}
