package ketcd.adapter;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.io.File;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletionStage;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.CreateAclsResponseData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsResponseData;
import org.apache.kafka.common.message.DescribeAclsResponseData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsResponse;
import org.apache.kafka.common.requests.DescribeAclsRequest;
import org.apache.kafka.common.requests.DescribeAclsResponse;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.jdk.javaapi.CollectionConverters;

/** Stands in for the managers, the coordinators and the authorizer of a broker. */
final class Parts implements StandIn {
    private static final short ACL_VERSION = 3;

    /** Some tests create __consumer_offsets themselves, with the settings that the coordinator names. */
    private static final Map<String, String> OFFSETS_TOPIC_SETTINGS =
        Map.of("cleanup.policy", "compact", "compression.type", "producer", "segment.bytes", "104857600");

    private final Broker broker;

    Parts(Broker broker) {
        this.broker = broker;
    }

    /** The parts share this stand-in, because a method of one name means the same in all of them. */
    @Override
    public Object answer(Call call) throws Exception {
        return switch (call.method()) {
            case "dataPlaneRequestProcessor", "replicaManager", "logManager", "groupCoordinator",
                "transactionCoordinator", "tokenCache" -> call.resultAnsweredBy(this);
            case "metadataCache" -> call.resultAnsweredBy(broker.metadata);
            case "authorizerPlugin" -> call.optional(authorizerPlugin());
            case "tokens" -> broker.requests.tokens();
            case "brokerId", "localBrokerId" -> broker.config.nodeId();
            case "clusterId" -> broker.metadata.current().clusterId();
            case "isConsumerGroupProtocolEnabled" -> true;
            case "groupMetadataTopicConfigs" -> offsetsTopicSettings(call.resultType());
            case "partitionFor" -> offsetsPartition(call.argument(0));
            case "liveLogDirs" -> logDirs(call.resultType());
            case "onlinePartition" -> call.optional(replicaIn(call).asPartition());
            case "getPartitionOrException" -> replicaIn(call).asPartition();
            case "getLog", "localLog" -> call.optional(wantsFutureLog(call) ? null : replicaIn(call).asLog());
            case "localLogOrException" -> replicaIn(call).asLog();
            default -> UNKNOWN;
        };
    }

    private Replica replicaIn(Call call) {
        return new Replica(broker, call.argument(0));
    }

    /** A future log is the copy of a replica that moves to another directory. The adapter sees none. */
    private static boolean wantsFutureLog(Call call) {
        return call.arguments().length > 1 && call.<Boolean>argument(1);
    }

    private static Object offsetsTopicSettings(Class<?> type) {
        var properties = new Properties();
        properties.putAll(OFFSETS_TOPIC_SETTINGS);
        return type == Properties.class ? properties : OFFSETS_TOPIC_SETTINGS;
    }

    private int offsetsPartition(String group) {
        return Utils.abs(group.hashCode()) % broker.config.getInt("offsets.topic.num.partitions");
    }

    private Object logDirs(Class<?> type) {
        List<File> dirs = broker.logDirs();
        return type.isInstance(dirs) ? dirs : CollectionConverters.asScala(dirs).toSeq();
    }

    private Plugin<Authorizer> authorizerPlugin() throws Exception {
        if (!broker.settings.hasAuthorizer()) {
            return null;
        }
        return Plugin.wrapInstance(StandIn.create(Authorizer.class, this::answerAsAuthorizer), null, "");
    }

    private Object answerAsAuthorizer(Call call) throws IOException {
        return switch (call.method()) {
            case "acls" -> acls(call.argument(0));
            case "createAcls" -> createAcls(call.argument(1));
            case "deleteAcls" -> deleteAcls(call.argument(1));
            default -> UNKNOWN;
        };
    }

    private List<AclBinding> acls(AclBindingFilter filter) throws IOException {
        var request = new DescribeAclsRequest.Builder(filter).build(ACL_VERSION).data();
        DescribeAclsResponseData response = broker.requests.ask(request, ACL_VERSION);
        return DescribeAclsResponse.aclBindings(response.resources());
    }

    private List<CompletionStage<AclCreateResult>> createAcls(List<AclBinding> acls) throws IOException {
        var request = new CreateAclsRequestData()
            .setCreations(acls.stream().map(CreateAclsRequest::aclCreation).toList());
        CreateAclsResponseData response = broker.requests.ask(request, ACL_VERSION);
        return response.results().stream().map(Parts::creationResult).toList();
    }

    private static CompletionStage<AclCreateResult> creationResult(
        CreateAclsResponseData.AclCreationResult result) {
        Errors error = Errors.forCode(result.errorCode());
        if (error == Errors.NONE) {
            return completedFuture(AclCreateResult.SUCCESS);
        }
        return completedFuture(new AclCreateResult(error.exception(result.errorMessage())));
    }

    private List<CompletionStage<AclDeleteResult>> deleteAcls(List<AclBindingFilter> filters)
        throws IOException {
        var request = new DeleteAclsRequestData()
            .setFilters(filters.stream().map(DeleteAclsRequest::deleteAclsFilter).toList());
        DeleteAclsResponseData response = broker.requests.ask(request, ACL_VERSION);
        return response.filterResults().stream().map(Parts::deletionResult).toList();
    }

    private static CompletionStage<AclDeleteResult> deletionResult(
        DeleteAclsResponseData.DeleteAclsFilterResult result) {
        var deleted = result.matchingAcls().stream()
            .map(DeleteAclsResponse::aclBinding)
            .map(AclDeleteResult.AclBindingDeleteResult::new)
            .toList();
        return completedFuture(new AclDeleteResult(deleted));
    }
}
