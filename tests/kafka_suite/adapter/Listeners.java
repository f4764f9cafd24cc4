package ketcd.adapter;

import static java.util.stream.Collectors.joining;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Function;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.utils.Utils;

/**
 * The listeners of one broker: those of the test, and one more for the adapter and for replication. Their
 * ports stay the same when the broker restarts.
 */
final class Listeners {
    private static final String ADAPTER = "ADAPTER";
    private static final String ADAPTER_USER = "adapter";
    private static final String PRINCIPAL_BUILDER = "principal.builder.class";

    /** The ports are below the range that the kernel gives to outgoing connections. */
    private static final int FIRST_PORT = 20_000;
    private static final int PORT_COUNT = 10_000;
    private static int portsTaken;

    /** The broker binds `boundPort`. Clients use `port`, which differs if a forwarder is between them. */
    private record Listener(String name, String protocol, int port, int boundPort) {}

    private final Collection<String> controllerListeners;
    private final Map<String, Integer> ports = new ConcurrentHashMap<>(Map.of(ADAPTER, freePort()));
    private final List<Forwarder> forwarders = new CopyOnWriteArrayList<>();
    private volatile boolean adapterLogsIn;

    Listeners(Collection<String> controllerListeners) {
        this.controllerListeners = controllerListeners;
    }

    static synchronized int freePort() {
        for (int attempt = 0; attempt < PORT_COUNT; attempt++) {
            int port = FIRST_PORT + portsTaken++ % PORT_COUNT;
            try (var probe = new ServerSocket(port, 1, InetAddress.getLoopbackAddress())) {
                return probe.getLocalPort();
            } catch (IOException taken) {
                continue;
            }
        }
        throw new IllegalStateException("no port is free");
    }

    /** Returns the port for clients, or -1 before the broker's first start. */
    int port(String listener) {
        return ports.getOrDefault(listener, -1);
    }

    Connection connectAsAdapter() throws IOException {
        return Connection.open(port(ADAPTER), adapterLogsIn ? ADAPTER_USER : null);
    }

    void startForwarders() throws IOException {
        for (Forwarder forwarder : forwarders) {
            forwarder.start();
        }
    }

    void stopForwarders() {
        forwarders.forEach(Forwarder::stop);
        forwarders.clear();
    }

    /** Replaces the test's settings for listeners with those that ketcd gets. */
    void rewrite(Map<String, String> settings, boolean adapterLogsIn) throws ClassNotFoundException {
        this.adapterLogsIn = adapterLogsIn;

        List<Listener> listeners = new ArrayList<>();
        for (String address : settings.get("listeners").split(",")) {
            String name = address.split(":")[0].trim().toUpperCase(Locale.ROOT);
            int wantedPort = Integer.parseInt(address.substring(address.lastIndexOf(':') + 1).trim());
            if (!controllerListeners.contains(name)) {
                listeners.add(listenerOfTheTest(settings, name, wantedPort));
            }
        }
        // A request for Kafka's controller goes to the first listener.
        ports.put("CONTROLLER", listeners.get(0).port);
        listeners.add(listenerOfTheAdapter(settings));

        if (!forwarders.isEmpty()) {
            settings.keySet().removeIf(key -> key.endsWith(PRINCIPAL_BUILDER));
        }
        settings.put("listeners", join(listeners, each -> "://127.0.0.1:" + each.boundPort));
        settings.put("advertised.listeners", join(listeners, each -> "://localhost:" + each.port));
        settings.put("listener.security.protocol.map", join(listeners, each -> ":" + each.protocol));
        settings.put("inter.broker.listener.name", ADAPTER);
    }

    private Listener listenerOfTheTest(Map<String, String> settings, String name, int wantedPort)
        throws ClassNotFoundException {
        int port = ports.computeIfAbsent(name, unused -> wantedPort > 0 ? wantedPort : freePort());
        String protocol = protocolOf(settings, name);
        String builder =
            settings.getOrDefault(prefix(name) + PRINCIPAL_BUILDER, settings.get(PRINCIPAL_BUILDER));
        if (builder == null || !protocol.equals("PLAINTEXT")) {
            return new Listener(name, protocol, port, port);
        }

        int boundPort = freePort();
        KafkaPrincipalBuilder principals = Utils.newInstance(builder, KafkaPrincipalBuilder.class);
        var forwarder = new Forwarder(name, port, boundPort, principals);
        forwarders.add(forwarder);
        enablePlainLogin(settings, name, forwarder.possibleUsers());
        return new Listener(name, "SASL_PLAINTEXT", port, boundPort);
    }

    private Listener listenerOfTheAdapter(Map<String, String> settings) {
        int port = port(ADAPTER);
        if (!adapterLogsIn) {
            return new Listener(ADAPTER, "PLAINTEXT", port, port);
        }

        enablePlainLogin(settings, ADAPTER, List.of(ADAPTER_USER));
        settings.put("sasl.mechanism.inter.broker.protocol", "PLAIN");
        settings.merge("super.users", "User:" + ADAPTER_USER, (others, adapter) -> others + ";" + adapter);
        return new Listener(ADAPTER, "SASL_PLAINTEXT", port, port);
    }

    /** A listener that the map does not name has the name of its protocol. */
    private static String protocolOf(Map<String, String> settings, String listener) {
        for (String pair : settings.getOrDefault("listener.security.protocol.map", "").split(",")) {
            if (pair.trim().toUpperCase(Locale.ROOT).startsWith(listener + ":")) {
                return pair.split(":")[1].trim();
            }
        }
        return listener;
    }

    /** The broker itself logs in as the first of the users. */
    private static void enablePlainLogin(Map<String, String> settings, String listener, List<String> users) {
        var jaas = new StringBuilder("org.apache.kafka.common.security.plain.PlainLoginModule required");
        jaas.append(" username=\"%s\" password=\"%s\"".formatted(users.get(0), Connection.PASSWORD));
        users.forEach(user -> jaas.append(" user_%s=\"%s\"".formatted(user, Connection.PASSWORD)));

        settings.put(prefix(listener) + "sasl.enabled.mechanisms", "PLAIN");
        settings.put(prefix(listener) + "plain.sasl.jaas.config", jaas + ";");
    }

    private static String prefix(String listener) {
        return "listener.name." + listener.toLowerCase(Locale.ROOT) + ".";
    }

    private static String join(List<Listener> listeners, Function<Listener, String> afterTheName) {
        return listeners.stream().map(each -> each.name + afterTheName.apply(each)).collect(joining(","));
    }
}
