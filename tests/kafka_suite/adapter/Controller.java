package ketcd.adapter;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import kafka.server.ControllerServer;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.controller.ResultOrError;

/** Stands in for a ControllerServer. It starts nothing: the brokers take its settings and answer for it. */
final class Controller implements StandIn {
    /** The harness needs a port for controller.quorum.voters. Nothing listens on it. */
    private static final int UNUSED_PORT = 1;

    private final ControllerServer server;
    private final Cluster cluster;

    Controller(ControllerServer server) {
        this.server = server;
        cluster = Cluster.withId(server.sharedServer().clusterId());
        cluster.controllerSettings = server.config().originals();
    }

    @Override
    public Object answer(Call call) throws Exception {
        return switch (call.method()) {
            case "config", "sharedServer", "clusterId", "bootstrapMetadata", "time",
                "socketServerFirstBoundPortFuture" -> RUN_ORIGINAL;
            case "startup" -> server.socketServerFirstBoundPortFuture().complete(UNUSED_PORT);
            case "shutdown", "awaitShutdown" -> null;
            case "authorizerPlugin" -> cluster.anyBroker().answer(call);
            case "controller" -> call.resultAnsweredBy(this::answerAsQuorumController);
            default -> UNKNOWN;
        };
    }

    private Object answerAsQuorumController(Call call) throws IOException {
        return switch (call.method()) {
            case "isActive" -> true;
            // The start of a broker has already waited for that.
            case "waitForReadyBrokers" -> completedFuture(null);
            case "findAllTopicIds" -> completedFuture(cluster.anyBroker().metadata.topicIds());
            case "findTopicIds" -> completedFuture(topicIdsAsResults());
            default -> UNKNOWN;
        };
    }

    private Map<String, ResultOrError<Uuid>> topicIdsAsResults() throws IOException {
        Map<String, ResultOrError<Uuid>> results = new HashMap<>();
        Map<String, Uuid> ids = cluster.anyBroker().metadata.topicIds();
        ids.forEach((name, id) -> results.put(name, ResultOrError.of(id)));
        return results;
    }
}
