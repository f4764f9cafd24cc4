package ketcd.adapter;

import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import javassist.CannotCompileException;
import javassist.ClassPool;
import javassist.CtClass;
import javassist.CtField;
import javassist.CtMethod;
import javassist.Modifier;
import javassist.NotFoundException;
import javassist.bytecode.AccessFlag;

/**
 * Writes changed copies of some classes of Kafka to a folder. The copies go first on the class path. This
 * file has every change that the adapter makes to Kafka's code. In Javassist's snippets, $0 is `this`, $1 is
 * the first argument, and $_ is the result.
 */
public final class Patch {
    private static final String HOOKS = "ketcd.adapter.Hooks.";

    /** Both harnesses of Kafka, @ClusterTest and QuorumTestHarness, start these. */
    private static final List<String> SERVERS =
        List.of("kafka.server.BrokerServer", "kafka.server.ControllerServer");

    /** The classes inside a broker that tests ask. Some are in another package in each version of Kafka. */
    private static final List<String> PARTS_OF_A_BROKER = List.of(
        "kafka.cluster.Partition",
        "kafka.coordinator.transaction.TransactionCoordinator",
        "kafka.log.LogManager",
        "kafka.network.SocketServer",
        "kafka.server.KafkaApis",
        "kafka.server.ReplicaManager",
        "kafka.server.metadata.KRaftMetadataCache",
        "org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache",
        "org.apache.kafka.metadata.KRaftMetadataCache",
        "org.apache.kafka.server.BrokerLifecycleManager",
        "org.apache.kafka.storage.internals.log.LogManager",
        "org.apache.kafka.storage.internals.log.ProducerStateEntry",
        "org.apache.kafka.storage.internals.log.ProducerStateManager",
        "org.apache.kafka.storage.internals.log.UnifiedLog");

    /** Methods that work without a running broker. */
    private static final Set<String> NEVER_REDIRECTED = Set.of(
        "toString", "hashCode", "equals", "logIdent", "loggerName", "logger",
        "trace", "debug", "info", "warn", "error");

    private final ClassPool pool = ClassPool.getDefault();
    private final Set<CtClass> changed = new LinkedHashSet<>();

    public static void main(String[] arguments) throws Exception {
        var patch = new Patch();
        patch.redirectTheBroker();
        patch.adaptTheHarnesses();
        patch.addEmptyKerberosServer();
        patch.askKetcdInsteadOfTheJvm();
        patch.leaveOutStepsOfTests();

        for (CtClass type : patch.changed) {
            type.writeFile(arguments[0]);
        }
    }

    private void redirectTheBroker() throws Exception {
        for (String name : SERVERS) {
            redirect(pool.get(name), HOOKS + "standInOfServer($0)");
        }
        for (String name : PARTS_OF_A_BROKER) {
            if (pool.getOrNull(name) != null) {
                redirect(pool.get(name), "$0." + StandIn.FIELD);
            }
        }
    }

    private void adaptTheHarnesses() throws Exception {
        String harness = "kafka.integration.KafkaServerTestHarness";
        String clusterTests = "org.apache.kafka.common.test.";

        String await = HOOKS + "awaitSameMetadata();";
        replace("kafka.utils.TestUtils$", "ensureConsistentKRaftMetadata", await);
        replace(clusterTests + "ClusterInstance", "ensureConsistentMetadata", await);
        replace(harness, "waitForUserScramCredentialToAppearOnAllBrokers", await);

        prepend(clusterTests + "KafkaClusterTestKit", "close", HOOKS + "tearDownBegins();");
        prepend(harness, "tearDown", HOOKS + "tearDownBegins();");

        prepend("org.apache.kafka.metadata.storage.Formatter", "run",
            HOOKS + "formatsWithScramUsers(clusterId, scramArguments);");
        append(clusterTests + "api.ClusterConfig", "clusterTypes", "$_ = " + HOOKS + "oneClusterType($_);");

        // New keys for each certificate would take most of the processor time of a test with TLS.
        replace("org.apache.kafka.test.TestSslUtils", "generateKeyPair", "return " + HOOKS + "keyPair($1);");

        // Any broker of ketcd answers the requests that Kafka's controller answers.
        replace("kafka.server.BaseRequestTest", "controllerSocketServer", "return anySocketServer();");

        // Kafka's tests would also send versions of requests that no released client sends.
        prepend("org.apache.kafka.common.message.ApiMessageType", "highestSupportedVersion", "$1 = false;");
    }

    /** The set-up of every test with SASL names this class, which is not among the published jars. */
    private void addEmptyKerberosServer() throws CannotCompileException {
        CtClass server = pool.makeClass("kafka.security.minikdc.MiniKdc");
        String method = "public static java.util.Properties createConfig() {"
            + " return new java.util.Properties(); }";
        server.addMethod(CtMethod.make(method, server));
        changed.add(server);
    }

    private void askKetcdInsteadOfTheJvm() throws Exception {
        replace("kafka.server.ControllerMutationQuotaTest", "waitUserQuota",
            HOOKS + "awaitMutationQuota($1, $2);");
        replace("org.apache.kafka.server.UncleanLeaderElectionTest", "getLeaderElectionCount",
            "return " + HOOKS + "uncleanElections();");
    }

    /** Each of these makes tests check less than they do with Kafka, so the README lists them. */
    private void leaveOutStepsOfTests() throws Exception {
        // ketcd always keeps eligible leader replicas.
        replace("kafka.api.PlaintextAdminIntegrationTest", "disableEligibleLeaderReplicas", "");
        replace("org.apache.kafka.server.UncleanLeaderElectionTest", "disableEligibleLeaderReplicas", "");

        // These tests read a JMX metric after they have checked what the clients see.
        replace("kafka.api.EndToEndAuthorizationTest", "confirmReauthenticationMetrics", "");
        replace("org.apache.kafka.clients.consumer.ShareConsumerTest", "verifyYammerMetricCount", "");

        // These tests begin by waiting for a ShareFetch response that names their empty partitions, and
        // ketcd leaves those out. So no response tells when the share partitions have their start offsets.
        append("kafka.server.ShareFetchAcknowledgeRequestTest", "$anonfun$sendFirstShareFetchRequest$1",
            "Thread.sleep(1000L); $_ = true;");
    }

    /** Makes each public method of the class ask a stand-in first. */
    private void redirect(CtClass type, String standIn) throws CannotCompileException, NotFoundException {
        type.addField(CtField.make("public Object " + StandIn.FIELD + ";", type));

        for (CtMethod method : type.getDeclaredMethods()) {
            if (!isRedirected(method)) {
                continue;
            }
            String ask = "%sask(%s, \"%s\", \"%s\", $args, $type)"
                .formatted(HOOKS, standIn, type.getSimpleName(), method.getName());
            String leave = method.getReturnType() == CtClass.voidType ? "return;" : "return ($r) answer;";
            method.insertBefore(
                "{ Object answer = %s; if (%sisAnswer(answer)) %s }".formatted(ask, HOOKS, leave));
        }
        changed.add(type);
    }

    private static boolean isRedirected(CtMethod method) {
        int modifiers = method.getModifiers();
        boolean isBridge = (method.getMethodInfo().getAccessFlags() & AccessFlag.BRIDGE) != 0;
        boolean isGenerated = isBridge || method.getName().contains("$");
        return Modifier.isPublic(modifiers) && !Modifier.isStatic(modifiers)
            && !Modifier.isAbstract(modifiers) && !isGenerated
            && !NEVER_REDIRECTED.contains(method.getName());
    }

    private void replace(String type, String name, String code) throws Exception {
        for (CtMethod method : methodsToChange(type, name)) {
            method.setBody("{ " + code + " }");
        }
    }

    private void prepend(String type, String name, String code) throws Exception {
        for (CtMethod method : methodsToChange(type, name)) {
            method.insertBefore("{ " + code + " }");
        }
    }

    private void append(String type, String name, String code) throws Exception {
        for (CtMethod method : methodsToChange(type, name)) {
            method.insertAfter("{ " + code + " }");
        }
    }

    /** Finds no method if this version of Kafka lacks it. The tests that need the change then fail. */
    private CtMethod[] methodsToChange(String typeName, String name) throws NotFoundException {
        CtClass type = pool.getOrNull(typeName);
        if (type == null) {
            return new CtMethod[0];
        }
        changed.add(type);
        return type.getDeclaredMethods(name);
    }
}
