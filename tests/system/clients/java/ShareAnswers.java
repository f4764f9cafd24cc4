import java.io.*;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.*;
import java.util.function.*;
import java.util.stream.*;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.*;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Sends the requests of share groups to one broker, encoded by Apache Kafka's classes, and prints one line for each answer. What follows
 * " # " in a line is the broker's own wording. Argument: HOST:PORT.
 */
public class ShareAnswers {
    static final byte GAP = 0, ACCEPT = 1, RELEASE = 2, REJECT = 3, RENEW = 4;
    static String address;
    static Admin admin;
    static KafkaProducer<String, String> producer;
    static Link link;
    /** The group, and its topic of the same name. */
    static String name;
    static Uuid topic;

    public static void main(String[] arguments) throws Exception {
        address = arguments[0];
        admin = Admin.create(Map.of("bootstrap.servers", address));
        producer = producer(Map.of());
        link = new Link();
        members();
        sessions();
        acknowledgements();
        limits();
        redeliveries();
        locks();
        transactions();
        deletedRecords();
        offsets();
        state();
        System.exit(0);
    }

    static void members() throws Exception {
        begin("members", 2);
        say("no group id", heartbeat("", "a", 0, List.of(name)));
        say("no member id", heartbeat(name, "", 0, List.of(name)));
        say("no topics", heartbeat(name, "a", 0, List.of()));
        say("epoch -2", heartbeat(name, "a", -2, null));
        say("leave an unknown group", heartbeat(name, "a", -1, null));
        say("describe an unknown group", describe(name));
        int epoch = join("a");
        say("describe", describe(name));
        say("unchanged", heartbeat(name, "a", epoch, null));
        say("full", heartbeat(name, "a", epoch, List.of(name)));
        say("epoch too high", heartbeat(name, "a", epoch + 9, null));
        say("unknown member", heartbeat(name, "b", epoch, null));
        say("unknown member leaves", heartbeat(name, "b", -1, null));
        say("list", listed());
        say("delete with a member", deleteGroup());
        var classic = (DescribeGroupsResponseData) link.call(new DescribeGroupsRequestData().setGroups(List.of(name)));
        say("describe as classic", error(classic.groups().get(0).errorCode(), classic.groups().get(0).errorMessage()));
        var consumer = (ConsumerGroupHeartbeatResponseData) link.call(new ConsumerGroupHeartbeatRequestData().setGroupId(name).setMemberId("c")
            .setRebalanceTimeoutMs(1000).setSubscribedTopicNames(List.of(name)).setTopicPartitions(List.of()));
        say("join as consumer", error(consumer.errorCode(), consumer.errorMessage()));
        var protocols = new JoinGroupRequestData.JoinGroupRequestProtocolCollection();
        protocols.add(new JoinGroupRequestData.JoinGroupRequestProtocol().setName("range"));
        var joined = (JoinGroupResponseData) link.call(new JoinGroupRequestData().setGroupId(name).setSessionTimeoutMs(10000)
            .setProtocolType("consumer").setProtocols(protocols));
        say("join as classic", error(joined.errorCode(), null));
        say("classic heartbeat", error(((HeartbeatResponseData) link.call(new HeartbeatRequestData().setGroupId(name).setMemberId("a"))).errorCode(), null));
        say("commit offsets", commit(name));
        var fetched = (OffsetFetchResponseData) link.call(new OffsetFetchRequestData()
            .setGroups(List.of(new OffsetFetchRequestData.OffsetFetchRequestGroup().setGroupId(name).setTopics(null))));
        say("fetch offsets", error(fetched.groups().get(0).errorCode(), null));
        say("delete committed offsets", error(((OffsetDeleteResponseData) link.call(new OffsetDeleteRequestData().setGroupId(name))).errorCode(), null));
        say("leave", heartbeat(name, "a", -1, null));
        say("describe empty", describe(name));
        say("delete", deleteGroup());
        say("delete again", deleteGroup());
        commit("with-offsets");
        say("join a classic group", heartbeat("with-offsets", "a", 0, List.of(name)));
        say("describe a classic group", describe("with-offsets"));
    }

    static void sessions() throws Exception {
        begin("sessions", 1);
        join("a");
        produce(3);
        Member a = new Member("a");
        say("no session", a.at(1).fetch(10));
        say("close no session", a.at(-1).fetch(10));
        say("acknowledge without session", a.at(1).acknowledge(ack(0, 0, ACCEPT)));
        say("acknowledge at epoch 0", a.at(0).acknowledge(ack(0, 0, ACCEPT)));
        say("open with acknowledgements", a.at(0).fetch(10, ack(0, 0, ACCEPT)));
        say("no member id", new Member("").fetch(10));
        say("long member id", new Member("m".repeat(37)).fetch(10));
        say("no group id", a.at(0).fetch(request -> request.setGroupId(null)));
        say("open", a.at(0).first(10));
        say("wrong epoch", a.at(7).fetch(10));
        say("nothing new", a.at(1).fetch(10));
        say("nothing named", a.fetch(request -> request.topics().clear()));
        say("unknown partition", new Member("p").fetch(request -> request.topics().iterator().next().partitions().iterator().next().setPartitionIndex(9)));
        say("close", a.at(-1).acknowledge(ack(0, 0, ACCEPT)));
        Member b = new Member("b");
        say("released by the close", b.first(10));
        b.link.socket.close();
        Member c = new Member("c");
        say("released by the end of the connection", c.first(10));
        say("close with a fetch", c.at(-1).fetch(10, ack(1, 2, ACCEPT)));
    }

    static void acknowledgements() throws Exception {
        begin("acknowledgements", 1);
        join("a");
        produce(5, 5);
        Member a = new Member("a"), b = new Member("b");
        say("first batch", a.first(1));
        say("second batch", b.first(1));
        say("of another member", a.acknowledge(ack(5, 5, ACCEPT)));
        say("past the end", b.acknowledge(ack(9, 12, ACCEPT)));
        say("far past the end", b.acknowledge(ack(50, 60, ACCEPT)));
        say("first after last", a.acknowledge(ack(3, 1, ACCEPT)));
        say("overlapping", a.acknowledge(ack(0, 2, ACCEPT), ack(1, 3, ACCEPT)));
        say("no type", a.acknowledge(ack(0, 0)));
        say("too few types", a.acknowledge(ack(0, 2, ACCEPT, ACCEPT)));
        say("unknown type", a.acknowledge(ack(0, 0, (byte) 9)));
        say("renew without the flag", a.acknowledge(ack(0, 0, RENEW)));
        say("partly of another member", a.acknowledge(ack(0, 0, ACCEPT), ack(4, 5, ACCEPT)));
        say("each its own type", a.acknowledge(ack(0, 4, ACCEPT, RELEASE, REJECT, GAP, RELEASE)));
        say("below the start", a.acknowledge(ack(0, 0, ACCEPT)));
        say("twice", a.acknowledge(ack(2, 2, ACCEPT)));
        say("released one", a.acknowledge(ack(1, 1, ACCEPT)));
        say("lag", lag());
        say("released come again", a.fetch(10));
        say("with the next fetch", a.fetch(10, ack(1, 1, ACCEPT), ack(4, 4, RELEASE)));
        say("refused with the next fetch", a.fetch(10, ack(7, 7, ACCEPT)));
        say("lag", lag());
    }

    static void limits() throws Exception {
        begin("limits", 1, "share.partition.max.record.locks", "100");
        join("a");
        produce(10, 10, 10, 10, 10, 10, 30, 30, 30);
        Member a = new Member("a");
        say("whole batches", a.first(12));
        say("record limit", a.fetch(request -> request.setMaxRecords(3).setShareAcquireMode((byte) 1)));
        say("rest of the batch", a.fetch(1));
        say("batch size", a.fetch(request -> request.setMaxRecords(30).setBatchSize(15)));
        say("one byte", a.fetch(request -> request.setMaxRecords(500).setMaxBytes(1)));
        say("up to the locks", a.fetch(500));
        say("no locks left", a.fetch(500));
        say("the start holds the window", a.fetch(500, ack(1, 59, ACCEPT)));
        say("the start moves", a.fetch(500, ack(0, 0, ACCEPT)));
        say("released, whole", a.fetch(4, ack(60, 89, RELEASE)));
        say("released, record limit", a.fetch(request -> request.setMaxRecords(4).setShareAcquireMode((byte) 1), ack(90, 99, RELEASE)));
        say("no records wanted", a.fetch(0));
    }

    static void redeliveries() throws Exception {
        begin("redeliveries", 1);
        join("a");
        produce(16);
        Member a = new Member("a");
        String answer = a.first(100);
        for (int round = 0; round < 60 && !a.acquired.isEmpty(); round++) {
            if (round < 14) say("delivery " + round, answer);
            a.acknowledge(a.acquired.stream().map(it -> ack(it.firstOffset(), it.lastOffset(), RELEASE)).toArray(Ack[]::new));
            answer = a.fetch(100);
        }
        say("all archived", lag());
    }

    static void locks() throws Exception {
        Consumer<ShareFetchRequestData> renews = request -> request.setIsRenewAck(true).setMaxBytes(0).setMinBytes(0).setMaxRecords(0).setMaxWaitMs(0);
        Member a, b;
        for (int attempt = 1; ; attempt++) {
            begin("locks." + attempt, 1, "share.record.lock.duration.ms", "2000");
            join("a");
            produce(4);
            a = new Member("a");
            b = new Member("b");
            long begun = System.nanoTime();
            String acquired = a.first(10), renewed = a.fetch(renews, ack(0, 3, ACCEPT, RENEW, ACCEPT, ACCEPT));
            if (attempt < 10 && renewed.contains("INVALID_RECORD_STATE") && System.nanoTime() - begun >= 2_000_000_000L) {
                System.err.println("retrying, because the locks ended before their renewal: the machine is busy");
                continue;
            }
            say("acquired", acquired);
            say("renewed", renewed);
            break;
        }
        say("expired", b.first(10));
        say("too late", a.acknowledge(ack(1, 1, ACCEPT)));
        say("renewal that fetches", b.fetch(request -> request.setIsRenewAck(true), ack(1, 1, RENEW)));
        begin("no-renewals", 1, "share.renew.acknowledge.enable", "false");
        join("a");
        produce(1);
        Member c = new Member("c");
        c.first(1);
        say("not enabled", c.fetch(renews, ack(0, 0, RENEW)));
    }

    static void transactions() throws Exception {
        begin("transactions", 1, "share.isolation.level", "read_committed");
        join("a");
        var writer = producer(Map.of("transactional.id", name));
        writer.initTransactions();
        for (boolean commits : new boolean[] {true, false, true}) {
            writer.beginTransaction();
            for (int i = 0; i < 2; i++) writer.send(new ProducerRecord<>(name, 0, null, "v"));
            writer.flush();
            if (commits) writer.commitTransaction(); else writer.abortTransaction();
        }
        writer.beginTransaction();
        writer.send(new ProducerRecord<>(name, 0, null, "open"));
        writer.flush();
        Member a = new Member("a");
        a.first(100);
        // Markers are at 2, 5 and 8. Clients skip them, whether they are acquired or not.
        say("acquired records", a.acquired.stream().flatMap(it -> LongStream.rangeClosed(it.firstOffset(), it.lastOffset()).boxed())
            .filter(offset -> offset % 3 != 2).toList());
        writer.abortTransaction();
    }

    static void deletedRecords() throws Exception {
        begin("deleted", 1);
        join("a");
        produce(4, 4, 4);
        Member a = new Member("a");
        say("acquired", a.first(1));
        admin.deleteRecords(Map.of(new TopicPartition(name, 0), RecordsToDelete.beforeOffset(8))).all().get();
        say("from the new start", a.first(100));
        say("acknowledge deleted ones", a.acknowledge(ack(0, 3, ACCEPT)));
        begin("latest", 1, "share.auto.offset.reset", "latest");
        produce(3);
        join("a");
        say("never fetched", offsets(name));
        Member b = new Member("b");
        for (int i = 0; i < 5; i++) b.fetch(10);
        produce(2);
        say("only new records", b.first(10));
    }

    static void offsets() throws Exception {
        begin("offsets", 2);
        produce(10);
        say("of an unknown group", offsets(name));
        say("delete of an unknown group", deleteOffsets(name));
        say("alter creates the group", alter(name, 0, 4));
        say("describe", describe(name));
        say("altered", offsets(name));
        say("alter an unknown topic", alter("missing", 0, 4));
        say("alter an unknown partition", alter(name, 7, 4));
        say("named", offsets(name, name, "missing"));
        join("a");
        say("alter with a member", alter(name, 0, 2));
        say("delete with a member", deleteOffsets(name));
        Member a = new Member("a");
        say("from there", a.first(100));
        say("accepted", a.acknowledge(ack(4, 9, ACCEPT)));
        a.at(-1).fetch(0);
        heartbeat(name, "a", -1, null);
        say("alter back", alter(name, 0, 8));
        say("altered back", offsets(name, name));
        say("delete an unknown topic", deleteOffsets("missing"));
        say("delete", deleteOffsets(name));
        say("delete again", deleteOffsets(name));
        say("deleted", offsets(name));
    }

    static void state() throws Exception {
        begin("state", 1);
        say("read before", read(0));
        say("write before", write(1, 0, 0));
        say("summary before", summary());
        say("initialize", initialize(3, 10));
        say("initialize with an old epoch", initialize(2, 0));
        say("read", read(5));
        say("read with an old leader epoch", read(4));
        say("write with an old leader epoch", write(3, 4, 10));
        say("write with an old state epoch", write(2, 5, 10));
        say("write", write(3, 5, 10, 10, 19, 0, 1, 25, 29, 2, 1));
        say("write over it", write(3, 5, 12, 14, 15, 2, 2, 20, 24, 2, 1));
        say("read", read(5));
        say("summary", summary());
        say("delete", results(link.call(new DeleteShareGroupStateRequestData().setGroupId(name).setTopics(List.of(new DeleteShareGroupStateRequestData
            .DeleteStateData().setTopicId(topic).setPartitions(List.of(new DeleteShareGroupStateRequestData.PartitionData())))))));
        say("read after", read(5));
        topic = new Uuid(7, 7);
        say("initialize an unknown topic", initialize(1, 0));
    }

    /** Creates a topic, and configures the group of the same name. */
    static void begin(String group, int partitions, String... settings) throws Exception {
        name = group;
        topic = admin.createTopics(List.of(new NewTopic(name, partitions, (short) 1))).topicId(name).get();
        var all = new HashMap<>(Map.of("share.auto.offset.reset", "earliest"));
        for (int i = 0; i < settings.length; i += 2) all.put(settings[i], settings[i + 1]);
        var changes = all.entrySet().stream().map(it -> new AlterConfigOp(new ConfigEntry(it.getKey(), it.getValue()), AlterConfigOp.OpType.SET)).toList();
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, name), changes)).all().get();
        until(() -> ((FindCoordinatorResponseData) link.call(new FindCoordinatorRequestData().setCoordinatorKeys(List.of(name))))
            .coordinators().get(0).errorCode() == 0 && !describe(name).contains("COORDINATOR"));
    }

    /** Joins, and returns the member's epoch once it has partitions. */
    static int join(String member) throws Exception {
        int[] epoch = {0};
        until(() -> {
            var answer = (ShareGroupHeartbeatResponseData) link.call(new ShareGroupHeartbeatRequestData().setGroupId(name).setMemberId(member)
                .setMemberEpoch(epoch[0]).setSubscribedTopicNames(List.of(name)));
            epoch[0] = answer.memberEpoch();
            return answer.assignment() != null && !answer.assignment().topicPartitions().isEmpty();
        });
        return epoch[0];
    }

    static String heartbeat(String group, String member, int epoch, List<String> topics) {
        var answer = (ShareGroupHeartbeatResponseData) link.call(new ShareGroupHeartbeatRequestData().setGroupId(group).setMemberId(member)
            .setMemberEpoch(epoch).setSubscribedTopicNames(topics));
        if (answer.errorCode() != 0) return error(answer.errorCode(), answer.errorMessage());
        var assigned = answer.assignment() == null ? null : answer.assignment().topicPartitions().stream().map(it -> new TreeSet<>(it.partitions())).toList();
        return answer.memberId() + " same epoch " + (answer.memberEpoch() == epoch) + " interval " + answer.heartbeatIntervalMs() + " assignment " + assigned;
    }

    static String describe(String group) {
        var it = ((ShareGroupDescribeResponseData) link.call(new ShareGroupDescribeRequestData().setGroupIds(List.of(group)))).groups().get(0);
        if (it.errorCode() != 0) return error(it.errorCode(), it.errorMessage());
        return it.groupState() + " " + it.assignorName() + " " + it.members().stream().map(member -> member.memberId() + " " + member.clientId() + " "
            + member.clientHost() + " " + member.subscribedTopicNames() + " "
            + member.assignment().topicPartitions().stream().map(of -> of.topicName() + new TreeSet<>(of.partitions())).toList()).toList();
    }

    static Object listed() {
        return ((ListGroupsResponseData) link.call(new ListGroupsRequestData().setTypesFilter(List.of("Share")))).groups();
    }

    static String deleteGroup() {
        return error(((DeleteGroupsResponseData) link.call(new DeleteGroupsRequestData().setGroupsNames(List.of(name)))).results().find(name).errorCode(), null);
    }

    static String commit(String group) {
        var partition = new OffsetCommitRequestData.OffsetCommitRequestPartition().setCommittedOffset(1);
        var answer = (OffsetCommitResponseData) link.call(new OffsetCommitRequestData().setGroupId(group).setTopics(List.of(
            new OffsetCommitRequestData.OffsetCommitRequestTopic().setName(name).setTopicId(topic).setPartitions(List.of(partition)))));
        return error(answer.topics().get(0).partitions().get(0).errorCode(), null);
    }

    static String offsets(String group, String... topics) {
        var asked = Stream.of(topics).map(it -> new DescribeShareGroupOffsetsRequestData.DescribeShareGroupOffsetsRequestTopic().setTopicName(it)
            .setPartitions(List.of(0, 1))).toList();
        var it = ((DescribeShareGroupOffsetsResponseData) link.call(new DescribeShareGroupOffsetsRequestData().setGroups(List.of(new DescribeShareGroupOffsetsRequestData
            .DescribeShareGroupOffsetsRequestGroup().setGroupId(group).setTopics(topics.length == 0 ? null : asked))))).groups().get(0);
        return Errors.forCode(it.errorCode()) + " " + it.topics().stream().flatMap(of -> of.partitions().stream().map(one -> of.topicName() + "-"
            + one.partitionIndex() + " " + Errors.forCode(one.errorCode()) + " start " + one.startOffset() + " lag " + one.lag())).sorted().toList();
    }

    /** Apache Kafka stores the start offset one write later than it moves, so only the lag is comparable. */
    static String lag() {
        return offsets(name).replaceFirst("start \\d+ ", "");
    }

    static String alter(String topic, int partition, long offset) {
        var request = new AlterShareGroupOffsetsRequestData().setGroupId(name);
        request.topics().add(new AlterShareGroupOffsetsRequestData.AlterShareGroupOffsetsRequestTopic().setTopicName(topic).setPartitions(List.of(
            new AlterShareGroupOffsetsRequestData.AlterShareGroupOffsetsRequestPartition().setPartitionIndex(partition).setStartOffset(offset))));
        var answer = (AlterShareGroupOffsetsResponseData) link.call(request);
        return answer.responses().stream().flatMap(of -> of.partitions().stream()).map(one -> Errors.forCode(one.errorCode())).toList() + " "
            + error(answer.errorCode(), answer.errorMessage());
    }

    static String deleteOffsets(String topic) {
        var answer = (DeleteShareGroupOffsetsResponseData) link.call(new DeleteShareGroupOffsetsRequestData().setGroupId(name)
            .setTopics(List.of(new DeleteShareGroupOffsetsRequestData.DeleteShareGroupOffsetsRequestTopic().setTopicName(topic))));
        return answer.responses().stream().map(one -> Errors.forCode(one.errorCode())).toList() + " " + error(answer.errorCode(), answer.errorMessage());
    }

    static String initialize(int stateEpoch, long start) {
        var partition = new InitializeShareGroupStateRequestData.PartitionData().setStateEpoch(stateEpoch).setStartOffset(start);
        return results(link.call(new InitializeShareGroupStateRequestData().setGroupId(name).setTopics(List.of(
            new InitializeShareGroupStateRequestData.InitializeStateData().setTopicId(topic).setPartitions(List.of(partition))))));
    }

    static String read(int leaderEpoch) {
        return results(link.call(new ReadShareGroupStateRequestData().setGroupId(name).setTopics(List.of(new ReadShareGroupStateRequestData.ReadStateData()
            .setTopicId(topic).setPartitions(List.of(new ReadShareGroupStateRequestData.PartitionData().setLeaderEpoch(leaderEpoch)))))));
    }

    static String summary() {
        return results(link.call(new ReadShareGroupStateSummaryRequestData().setGroupId(name).setTopics(List.of(new ReadShareGroupStateSummaryRequestData
            .ReadStateSummaryData().setTopicId(topic).setPartitions(List.of(new ReadShareGroupStateSummaryRequestData.PartitionData()))))));
    }

    /** Each batch is four numbers: first offset, last offset, state, delivery count. */
    static String write(int stateEpoch, int leaderEpoch, long start, int... numbers) {
        var batches = IntStream.range(0, numbers.length / 4).mapToObj(i -> new WriteShareGroupStateRequestData.StateBatch().setFirstOffset(numbers[4 * i])
            .setLastOffset(numbers[4 * i + 1]).setDeliveryState((byte) numbers[4 * i + 2]).setDeliveryCount((short) numbers[4 * i + 3])).toList();
        var partition = new WriteShareGroupStateRequestData.PartitionData().setStateEpoch(stateEpoch).setLeaderEpoch(leaderEpoch).setStartOffset(start)
            .setDeliveryCompleteCount(12).setStateBatches(batches);
        return results(link.call(new WriteShareGroupStateRequestData().setGroupId(name).setTopics(List.of(
            new WriteShareGroupStateRequestData.WriteStateData().setTopicId(topic).setPartitions(List.of(partition))))));
    }

    /** The fields of the only partition in an answer of the share coordinator. */
    static String results(ApiMessage answer) {
        String text = answer.toString().replaceFirst(".*PartitionResult\\(partition=0, ", "").replaceFirst("\\)]\\)]\\)$", "");
        return text.replaceFirst("(.*?), errorMessage=(null|'.*')(.*)", "$1$3 # $2").replace(" # null", "");
    }

    record Ack(long first, long last, List<Byte> types) {}

    static Ack ack(long first, long last, Byte... types) {
        return new Ack(first, last, List.of(types));
    }

    /** A member with its own connection and share session. It reads partition 0. */
    static class Member {
        final String id;
        final Link link = new Link();
        int epoch;
        List<ShareFetchResponseData.AcquiredRecords> acquired = List.of();

        Member(String id) throws IOException {
            this.id = id;
        }

        Member at(int epoch) {
            this.epoch = epoch;
            return this;
        }

        /** Fetches until it gets records. */
        String first(int records) throws Exception {
            String[] answer = {""};
            until(() -> (answer[0] = fetch(records)) != null && !acquired.isEmpty());
            return answer[0];
        }

        String fetch(int records, Ack... acks) {
            return fetch(request -> request.setMaxRecords(records), acks);
        }

        String fetch(Consumer<ShareFetchRequestData> change, Ack... acks) {
            var partition = new ShareFetchRequestData.FetchPartition().setAcknowledgementBatches(Stream.of(acks).map(it -> new ShareFetchRequestData
                .AcknowledgementBatch().setFirstOffset(it.first).setLastOffset(it.last).setAcknowledgeTypes(it.types)).toList());
            var request = new ShareFetchRequestData().setGroupId(name).setMemberId(id).setShareSessionEpoch(epoch++).setMaxWaitMs(100).setMinBytes(1)
                .setMaxBytes(1 << 20).setMaxRecords(10).setBatchSize(500);
            var fetched = new ShareFetchRequestData.FetchTopic().setTopicId(topic);
            fetched.partitions().add(partition);
            request.topics().add(fetched);
            change.accept(request);
            var answer = (ShareFetchResponseData) link.call(request);
            var partitions = answer.responses().stream().flatMap(it -> it.partitions().stream()).toList();
            acquired = partitions.stream().flatMap(it -> it.acquiredRecords().stream()).toList();
            if (answer.errorCode() != 0) return error(answer.errorCode(), answer.errorMessage());
            return "lock " + answer.acquisitionLockTimeoutMs() + " " + partitions.stream().map(it -> Errors.forCode(it.errorCode()) + " acknowledged "
                + Errors.forCode(it.acknowledgeErrorCode()) + " acquired "
                + it.acquiredRecords().stream().map(one -> one.firstOffset() + "-" + one.lastOffset() + "x" + one.deliveryCount()).toList() + " batches "
                + StreamSupport.stream(((MemoryRecords) it.records()).batches().spliterator(), false).map(batch -> batch.baseOffset()).toList()).toList();
        }

        String acknowledge(Ack... acks) {
            var acknowledged = new ShareAcknowledgeRequestData.AcknowledgeTopic().setTopicId(topic);
            acknowledged.partitions().add(new ShareAcknowledgeRequestData.AcknowledgePartition().setAcknowledgementBatches(Stream.of(acks).map(it ->
                new ShareAcknowledgeRequestData.AcknowledgementBatch().setFirstOffset(it.first).setLastOffset(it.last).setAcknowledgeTypes(it.types)).toList()));
            var request = new ShareAcknowledgeRequestData().setGroupId(name).setMemberId(id).setShareSessionEpoch(epoch++);
            request.topics().add(acknowledged);
            var answer = (ShareAcknowledgeResponseData) link.call(request);
            if (answer.errorCode() != 0) return error(answer.errorCode(), answer.errorMessage());
            var only = answer.responses().iterator().next().partitions().get(0);
            return "lock " + answer.acquisitionLockTimeoutMs() + " " + error(only.errorCode(), only.errorMessage());
        }
    }

    /** A connection that sends each request in its newest version. */
    static class Link {
        final Socket socket = new Socket(address.split(":")[0], Integer.parseInt(address.split(":")[1]));

        Link() throws IOException {
            socket.setTcpNoDelay(true);
        }

        ApiMessage call(ApiMessage request) {
            ApiKeys api = ApiKeys.forId(request.apiKey());
            short version = api.latestVersion(false);
            ByteBuffer frame = RequestUtils.serialize(new RequestHeader(api, version, "answers", 1).data(), api.requestHeaderVersion(version), request, version);
            try {
                socket.getOutputStream().write(ByteBuffer.allocate(4 + frame.remaining()).putInt(frame.remaining()).put(frame).array());
                var input = new DataInputStream(socket.getInputStream());
                ByteBuffer bytes = ByteBuffer.wrap(input.readNBytes(input.readInt()));
                ResponseHeader.parse(bytes, api.responseHeaderVersion(version));
                ApiMessage answer = api.messageType.newResponse();
                answer.read(new ByteBufferAccessor(bytes), version);
                return answer;
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    }

    static KafkaProducer<String, String> producer(Map<String, Object> more) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", address, "linger.ms", 60000));
        settings.putAll(more);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    /** Writes batches of these sizes to partition 0. */
    static void produce(int... sizes) {
        for (int size : sizes) {
            for (int i = 0; i < size; i++) producer.send(new ProducerRecord<>(name, 0, null, "v"));
            producer.flush();
        }
    }

    static void until(BooleanSupplier done) throws InterruptedException {
        for (long deadline = System.nanoTime() + 120_000_000_000L; !done.getAsBoolean(); Thread.sleep(20)) {
            if (System.nanoTime() > deadline) throw new IllegalStateException("waited two minutes in " + name);
        }
    }

    static String error(short code, String message) {
        return Errors.forCode(code) + (message == null || message.isEmpty() ? "" : " # " + message);
    }

    static void say(String what, Object answer) {
        // After a dot comes the number of the attempt.
        System.out.println(name.split("\\.")[0] + ", " + what + ": " + answer);
    }
}
