package ketcd.adapter;

import static java.util.stream.Collectors.joining;

import java.io.File;
import java.io.IOException;
import java.io.Writer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collection;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.regex.Pattern;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.types.Password;

/** Turns the settings that a test has given to Kafka's broker and controller into a file for ketcd. */
final class Settings {
    /** Settings that describe the controller's own process, and not the cluster. */
    private static final Pattern OF_THE_CONTROLLER_ITSELF =
        Pattern.compile("listener.*|advertised.*|log.dirs?|node.id|inter.broker.*|ssl\\..*|sasl\\..*");

    private static final Pattern DROPPED = Pattern.compile(String.join("|",
        // ketcd has no KRaft quorum.
        "process.roles", "controller\\.(?!quota).*", "metadata.log.dir", "listener.name.controller.*",
        "sasl.mechanism.controller.protocol", "server.max.startup.time.ms", "unstable\\..*",
        // Other settings take the place of these.
        "broker.id", "log.dir", "security.inter.broker.protocol",
        // These plug-ins only watch, so the rest of their test can run.
        "metric.reporters", "kafka.metrics.reporters"));

    private static final String AUTHORIZER = "authorizer.class.name";

    /** This authorizer of a test allows everything to the user of that test. */
    private static final String PERMISSIVE_AUTHORIZER =
        "kafka.server.AlterCredentialsTest$TestStandardAuthorizer";

    final Listeners listeners;
    final int adminPort = Listeners.freePort();

    private final KafkaConfig config;
    private final Cluster cluster;

    Settings(KafkaConfig config, Cluster cluster) {
        this.config = config;
        this.cluster = cluster;
        listeners = new Listeners(config.controllerListenerNames());
    }

    boolean hasAuthorizer() {
        return !settingsOfTheTest().getOrDefault(AUTHORIZER, "").isEmpty();
    }

    void write(Path file) throws IOException, ClassNotFoundException {
        Map<String, String> settings = settingsOfTheTest();
        boolean adapterLogsIn = hasAuthorizer() || settings.containsKey("delegation.token.secret.key");
        listeners.rewrite(settings, adapterLogsIn);
        addSettingsOfKetcd(settings);

        var properties = new Properties();
        properties.putAll(settings);
        try (Writer writer = Files.newBufferedWriter(file)) {
            properties.store(writer, null);
        }
    }

    private Map<String, String> settingsOfTheTest() {
        Map<String, String> settings = new TreeMap<>();
        cluster.controllerSettings.forEach((key, value) -> settings.put(key, text(value)));
        settings.keySet().removeIf(OF_THE_CONTROLLER_ITSELF.asMatchPredicate());

        config.originals().forEach((key, value) -> settings.put(key, text(value)));
        settings.keySet().removeIf(DROPPED.asMatchPredicate());
        return settings;
    }

    private void addSettingsOfKetcd(Map<String, String> settings) {
        settings.put("cluster.id", cluster.id);
        settings.put("cluster.name", cluster.name);
        settings.put("etcd.endpoints", System.getProperty("ketcd.etcd"));
        settings.put("etcd.insecure", "true");
        settings.put("admin.listen", "127.0.0.1:" + adminPort);
        settings.put("log.dirs", text(config.logDirs().stream().map(dir -> new File(dir).getAbsolutePath())
            .toList()));

        // Many brokers share the machine, and no test waits for clients to leave a broker that stops.
        settings.put("data.threads", "1");
        settings.putIfAbsent("controlled.shutdown.wait.ms", "0");

        // The tests expect Kafka's default.
        settings.putIfAbsent("default.replication.factor", "1");

        // Kafka always allows this, and some tests do it.
        settings.put("delete.internal.topics.enable", "true");

        if (!cluster.scramUsers.isEmpty()) {
            settings.put("scram.initial.users", text(cluster.scramUsers));
        }
        if (PERMISSIVE_AUTHORIZER.equals(settings.get(AUTHORIZER))) {
            settings.put("allow.everyone.if.no.acl.found", "true");
        }
        // Some tests watch Kafka's authorizer through a subclass, with which ketcd would not start.
        if (hasAuthorizer()) {
            settings.put(AUTHORIZER, "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
        }
    }

    private static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof Class<?> type) {
            return type.getName();
        }
        if (value instanceof Collection<?> list) {
            return list.stream().map(Settings::text).collect(joining(","));
        }
        return String.valueOf(value);
    }
}
