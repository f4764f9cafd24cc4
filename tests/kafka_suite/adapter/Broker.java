package ketcd.adapter;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.CompletableFuture.completedFuture;

import java.io.File;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.TimeUnit;
import kafka.server.BrokerServer;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.metadata.BrokerState;

/** Stands in for a BrokerServer: it starts and stops a process of ketcd with that server's settings. */
final class Broker implements StandIn {
    /** The folder for the settings and the logs of the brokers that exist now. */
    static final Path FILES = Path.of("brokers").toAbsolutePath();

    private static final Duration PATIENCE = Duration.ofSeconds(90);
    private static final String JAAS_FILE = "java.security.auth.login.config";

    final KafkaConfig config;
    final Cluster cluster;
    final Settings settings;
    final Requests requests;
    final MetadataCache metadata = new MetadataCache(this);

    private final Parts parts = new Parts(this);
    private volatile Process process;
    private volatile boolean hasStarted;

    Broker(BrokerServer server) {
        config = server.config();
        cluster = Cluster.withId(server.clusterId());
        settings = new Settings(config, cluster);
        requests = new Requests(settings.listeners);
    }

    @Override
    public Object answer(Call call) throws Exception {
        switch (call.method()) {
            case "startup":
                start();
                return null;
            case "shutdown", "awaitShutdown":
                stop();
                return null;
            default:
                return answerQuestion(call);
        }
    }

    private Object answerQuestion(Call call) throws Exception {
        return switch (call.method()) {
            case "config", "sharedServer", "clusterId", "time" -> RUN_ORIGINAL;
            case "isShutdown" -> !isRunning();
            case "brokerState" -> state();
            case "boundPort" -> port(call.argument(0));
            case "socketServer", "lifecycleManager" -> call.resultAnsweredBy(this::answerAboutTheStart);
            default -> parts.answer(call);
        };
    }

    private Object answerAboutTheStart(Call call) {
        return switch (call.method()) {
            case "config" -> config;
            case "boundPort" -> port(call.argument(0));
            case "initialUnfenceFuture" -> completedFuture(null);
            default -> UNKNOWN;
        };
    }

    /** A broker of Kafka that has stopped stays in the state SHUTTING_DOWN. */
    private BrokerState state() {
        if (isRunning()) {
            return BrokerState.RUNNING;
        }
        return hasStarted ? BrokerState.SHUTTING_DOWN : BrokerState.NOT_RUNNING;
    }

    boolean isRunning() {
        Process present = process;
        return present != null && present.isAlive();
    }

    int port(ListenerName listener) {
        return settings.listeners.port(listener.value());
    }

    List<File> logDirs() {
        return config.logDirs().stream().map(dir -> new File(dir).getAbsoluteFile()).toList();
    }

    /** Reads a series of /metrics. A counter that has not counted yet may be missing, and is 0. */
    long metric(String series) throws IOException {
        // Java's HTTP clients keep a thread, which the harness would report as a leak.
        try (var socket = new Socket(InetAddress.getLoopbackAddress(), settings.adminPort)) {
            String request = "GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n";
            socket.getOutputStream().write(request.getBytes(UTF_8));
            return new String(socket.getInputStream().readAllBytes(), UTF_8).lines()
                .filter(line -> line.startsWith(series + " "))
                .mapToLong(line -> (long) Double.parseDouble(line.substring(series.length())))
                .sum();
        }
    }

    private void start() throws Exception {
        if (isRunning()) {
            return;
        }
        cluster.isTornDown = false;
        cluster.brokers.put(config.nodeId(), this);

        if (!hasStarted) {
            removeKafkasFormat();
        }
        hasStarted = true;

        Files.createDirectories(FILES);
        settings.write(file("properties"));
        settings.listeners.startForwarders();
        process = command().start();
        awaitRegistration();
    }

    /** Kafka's formatter has written to the log directories, and ketcd formats them itself. */
    private void removeKafkasFormat() throws IOException {
        for (File dir : logDirs()) {
            // A test may give the directories of a stopped broker to a new BrokerServer.
            boolean isKetcds = new File(dir, "ketcd-run").exists();
            if (!isKetcds) {
                Utils.delete(dir);
                Files.createDirectories(dir.toPath());
            }
        }
    }

    private ProcessBuilder command() {
        String program = System.getProperty("ketcd.program");
        var command = new ProcessBuilder(program, "broker", "--config", file("properties").toString());
        command.redirectErrorStream(true).redirectOutput(Redirect.appendTo(file("log").toFile()));

        String jaasFile = System.getProperty(JAAS_FILE);
        if (jaasFile != null && Files.exists(Path.of(jaasFile))) {
            command.environment().put("KAFKA_OPTS", "-D" + JAAS_FILE + "=" + jaasFile);
        }
        return command;
    }

    private Path file(String extension) {
        return FILES.resolve(cluster.name + "-" + config.nodeId() + "." + extension);
    }

    private void awaitRegistration() throws IOException, InterruptedException {
        Instant deadline = Instant.now().plus(PATIENCE);
        while (!isRegistered()) {
            if (process.waitFor(20, TimeUnit.MILLISECONDS) || Instant.now().isAfter(deadline)) {
                List<String> log = Files.readAllLines(file("log"));
                List<String> end = log.subList(Math.max(0, log.size() - 6), log.size());
                throw new IllegalStateException("the broker does not start: " + String.join(" ", end));
            }
        }
    }

    private boolean isRegistered() {
        try {
            return requests.metadata(List.of()).brokers().find(config.nodeId()) != null;
        } catch (IOException notListeningYet) {
            return false;
        }
    }

    synchronized void stop() {
        settings.listeners.stopForwarders();
        if (process == null) {
            return;
        }

        try {
            if (!cluster.isTornDown) {
                process.destroy();
                process.waitFor(PATIENCE.toSeconds(), TimeUnit.SECONDS);
            }
            process.destroyForcibly().waitFor();
        } catch (InterruptedException testHasTimedOut) {
            process.destroyForcibly();
        }
        requests.disconnect();
    }
}
