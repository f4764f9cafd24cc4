package ketcd.adapter;

import java.io.Closeable;
import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.common.utils.Exit;
import org.apache.kafka.common.utils.Utils;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.UniqueId;
import org.junit.platform.engine.support.descriptor.ClassSource;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;

/**
 * Cleans up after each test, and writes a line for it to results.tsv: the outcome, the name, the seconds, the
 * parameters and the failure. A test that fails gets a folder with the stack trace and the brokers' logs.
 */
final class Results implements TestExecutionListener, Closeable {
    private final PrintStream lines = new PrintStream(new FileOutputStream("results.tsv"), true);
    private final Map<TestIdentifier, Start> starts = new ConcurrentHashMap<>();

    /** Clusters that exist before a test belong to its class, and so they outlive the test. */
    private record Start(long nanos, List<Cluster> clusters) {}

    Results() throws IOException {}

    static String nameOf(MethodSource method) {
        return method.getJavaClass().getSimpleName() + "." + method.getMethodName();
    }

    /** Returns Class, Class.method, or Class.method[2] for the second variant of a method. */
    private static String nameOf(TestIdentifier test) {
        Object source = test.getSource().orElse(null);
        if (source instanceof MethodSource method) {
            UniqueId.Segment last = test.getUniqueIdObject().getLastSegment();
            boolean isVariant = last.getType().equals("test-template-invocation");
            return nameOf(method) + (isVariant ? "[" + last.getValue().replace("#", "") + "]" : "");
        }
        return source instanceof ClassSource type ? type.getJavaClass().getSimpleName() : "JUnit";
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        starts.put(test, new Start(System.nanoTime(), Cluster.all()));

        // The tests call Kafka's tools, which would end the JVM. Some tests reset this procedure.
        Exit.setExitProcedure((status, message) -> {
            if (status != 0) {
                throw new IllegalStateException("a tool exits with status " + status);
            }
        });
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        write("skipped", test, 0, reason);
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        Start start = starts.remove(test);
        Cluster.all().stream().filter(cluster -> !start.clusters.contains(cluster)).forEach(Cluster::remove);

        try {
            record(test, result, (System.nanoTime() - start.nanos) / 1e9);
            if (start.clusters.isEmpty()) {
                Utils.delete(Broker.FILES.toFile());
            }
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
    }

    /** The last line tells a class that ran to its end from one whose JVM died. */
    @Override
    public void testPlanExecutionFinished(TestPlan plan) {
        lines.println("end");
    }

    private void record(TestIdentifier test, TestExecutionResult result, double seconds) throws IOException {
        String outcome = switch (result.getStatus()) {
            case SUCCESSFUL -> "passed";
            case ABORTED -> "skipped";
            case FAILED -> "failed";
        };
        if (hasBrokerPanicked()) {
            outcome = "panicked";
        }

        if (outcome.equals("failed") || outcome.equals("panicked")) {
            keepEvidence(Path.of(nameOf(test)), result);
        }
        // A class, or a method with variants, gets a line of its own only if it fails outside of its tests.
        if (test.isTest() || !outcome.equals("passed")) {
            write(outcome, test, seconds, result.getThrowable().map(Results::describe).orElse(""));
        }
    }

    private void write(String outcome, TestIdentifier test, double seconds, String message) {
        lines.printf("%s\t%s\t%.1f\t%s\t%s%n",
            outcome, nameOf(test), seconds, oneLine(test.getDisplayName()), oneLine(message));
    }

    private static List<File> brokerFiles() {
        File[] files = Broker.FILES.toFile().listFiles();
        return files == null ? List.of() : List.of(files);
    }

    private static boolean hasBrokerPanicked() throws IOException {
        for (File file : brokerFiles()) {
            if (Files.readString(file.toPath(), StandardCharsets.ISO_8859_1).contains("panicked")) {
                return true;
            }
        }
        return false;
    }

    private static void keepEvidence(Path folder, TestExecutionResult result) throws IOException {
        Files.createDirectories(folder);
        String stackTrace = result.getThrowable().map(Utils::stackTrace).orElse("");
        Files.writeString(folder.resolve("failure.txt"), stackTrace);
        for (File file : brokerFiles()) {
            Files.copy(file.toPath(), folder.resolve(file.getName()));
        }
    }

    private static String describe(Throwable failure) {
        List<String> causes = new ArrayList<>();
        for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
            causes.add(cause.getClass().getSimpleName() + ": " + cause.getMessage());
        }
        return String.join(", because of ", causes);
    }

    private static String oneLine(String text) {
        String line = text.replaceAll("\\s+", " ");
        return line.substring(0, Math.min(line.length(), 1000));
    }

    @Override
    public void close() {
        lines.close();
    }
}
