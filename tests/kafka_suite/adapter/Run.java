package ketcd.adapter;

import java.net.NetworkInterface;
import java.net.SocketException;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.LauncherDiscoveryRequest;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.core.LauncherConfig;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Runs one class of Kafka's tests, and writes the results to the current folder. The arguments are the class,
 * and two regular expressions for Class.method: the tests that are wanted, and those that must not run.
 */
public final class Run {
    public static void main(String[] arguments) throws Exception {
        requireOnlyLoopback();

        PostDiscoveryFilter filter = methodFilter(arguments[1], arguments[2]);
        // Kafka's own filter would hide the tests that it has marked as flaky.
        var config = LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false).build();
        try (var results = new Results()) {
            LauncherFactory.create(config).execute(request(arguments[0], filter), results);
        }

        // A failed test may have left threads that would keep the JVM alive.
        Runtime.getRuntime().halt(0);
    }

    /** Java lists only the interfaces that have an address, and no packet leaves through any other. */
    private static void requireOnlyLoopback() throws SocketException {
        for (NetworkInterface each : NetworkInterface.networkInterfaces().toList()) {
            if (!each.isLoopback()) {
                throw new IllegalStateException("Kafka's tests may only run in a network with nothing but "
                    + "loopback, and this one has " + each.getName() + ": use make kafka-suite");
            }
        }
    }

    private static PostDiscoveryFilter methodFilter(String wanted, String leftOut) {
        return test -> {
            if (!(test.getSource().orElse(null) instanceof MethodSource method)) {
                return FilterResult.included("it is no method");
            }
            String name = Results.nameOf(method);
            return FilterResult.includedIf(name.matches(wanted) && !name.matches(leftOut));
        };
    }

    private static LauncherDiscoveryRequest request(String testClass, PostDiscoveryFilter filter) {
        return LauncherDiscoveryRequestBuilder.request()
            .selectors(DiscoverySelectors.selectClass(testClass))
            .filters(filter)
            .configurationParameter("junit.jupiter.execution.timeout.default", "150s")
            .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
            // Kafka's harness reads the parameters of a test from its name, which Kafka's build sets so.
            .configurationParameter(
                "junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}")
            .build();
    }

    /** Skips some variants of a method by their parameters. JUnit finds this class as a service. */
    public static final class Variants implements ExecutionCondition {
        @Override
        public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext test) {
            if (test.getDisplayName().contains("[2] Type=Raft-Combined")) {
                return ConditionEvaluationResult.disabled("it repeats the first variant with another KRaft");
            }
            return ConditionEvaluationResult.enabled("ketcd can run it");
        }
    }
}
