import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.BlockingQueue;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Transfers between accounts as transactions of Apache Kafka's own client, as in bank.py. bank/mod.rs describes the arguments, the
 * records and the commands; history.rs the output.
 */
class Bank {
    /** Of 100 transactions, this many are left open and this many are aborted. */
    static final int LEFT_OPEN = 2;
    static final int ABORTED = 12;
    static final int ACCOUNTS = 1000;
    /** An outcome that takes longer than this is an error. */
    static final Duration ENDS_WITHIN = Duration.ofSeconds(150);

    final String topic;
    final int partitions;
    final int first;
    final double perSecond;
    final int receipts;
    final Map<String, Object> producing = new HashMap<>();
    final Map<String, Object> consuming = new HashMap<>();
    volatile boolean stopped;

    Bank(String[] arguments) {
        topic = arguments[2];
        partitions = Integer.parseInt(arguments[3]);
        first = Integer.parseInt(arguments[4]);
        perSecond = Double.parseDouble(arguments[6]);
        receipts = Integer.parseInt(arguments[8]);
        producing.put("bootstrap.servers", arguments[1]);
        producing.put("transaction.timeout.ms", arguments[7]);
        producing.put("linger.ms", 5);
        producing.put("request.timeout.ms", 10_000);
        producing.put("delivery.timeout.ms", 30_000);
        producing.put("max.block.ms", 20_000);
        consuming.put("bootstrap.servers", arguments[1]);
        consuming.put("isolation.level", "read_committed");
        consuming.put("auto.offset.reset", "none");
        consuming.put("enable.auto.commit", false);
        consuming.put("request.timeout.ms", 10_000);
        consuming.put("max.poll.records", 5_000);
    }

    static void run(String[] arguments, BlockingQueue<String> commands) throws Exception {
        Bank bank = new Bank(arguments);
        List<Sender> senders = new ArrayList<>();
        for (int number = 0; number < Integer.parseInt(arguments[5]); number++) {
            senders.add(bank.new Sender(bank.first + number));
        }
        Copier copier = bank.new Copier();
        Reader reader = bank.new Reader();
        senders.forEach(Thread::start);
        copier.start();
        reader.start();
        while (true) {
            String[] command = commands.take().split(" ", 2);
            switch (command[0]) {
                case "stop" -> {
                    bank.stopped = true;
                    for (Sender sender : senders) {
                        sender.join();
                    }
                }
                case "settle" -> {
                    copier.end = Load.JSON.readTree(command[1]);
                    copier.join();
                }
                case "drain" -> {
                    reader.end = Load.JSON.readTree(command[1]);
                    reader.join();
                }
                default -> {
                    return;
                }
            }
            Load.done(command[0]);
        }
    }

    List<TopicPartition> partitions(int count) {
        List<TopicPartition> all = new ArrayList<>();
        for (int partition = 0; partition < count; partition++) {
            all.add(new TopicPartition(topic, partition));
        }
        return all;
    }

    KafkaConsumer<byte[], byte[]> consumer(Map<String, Object> more) {
        Map<String, Object> config = new HashMap<>(consuming);
        config.putAll(more);
        return new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    boolean isAt(KafkaConsumer<byte[], byte[]> consumer, JsonNode end) {
        return end != null && end.propertyStream().allMatch(
            one -> consumer.position(new TopicPartition(topic, Integer.parseInt(one.getKey()))) >= one.getValue().asLong());
    }

    /** Repeats a call that may time out, as the documentation of the producer demands. */
    static void repeat(Runnable call) {
        long deadline = System.nanoTime() + ENDS_WITHIN.toNanos();
        while (true) {
            try {
                call.run();
                return;
            } catch (TimeoutException late) {
                if (System.nanoTime() > deadline) {
                    throw new IllegalStateException("no outcome within " + ENDS_WITHIN, late);
                }
            }
        }
    }

    /** A producer with its transactional id. After an error that it cannot go on from, a new one takes its place. */
    abstract class Transactional extends Thread {
        final String client;
        final int id;
        final Random random;
        KafkaProducer<byte[], byte[]> producer;

        Transactional(int id) {
            this.id = id;
            client = "java-" + id;
            random = new Random(id);
            setDaemon(true);
        }

        abstract void work() throws Exception;

        @Override
        public void run() {
            try {
                Load.noteClient(client);
                open();
                work();
            } catch (Exception failure) {
                Load.error(client, "stopped: " + failure);
            }
        }

        void open() {
            if (producer != null) {
                // Without the time to abort the transaction, as after a crash.
                producer.close(Duration.ZERO);
            }
            Map<String, Object> config = new HashMap<>(producing);
            config.put("transactional.id", "bank-" + id);
            producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
            repeat(producer::initTransactions);
        }

        /** Runs `sending` in a transaction and ends it. Returns its state and, after an error, why. */
        String[] transaction(Runnable sending, int chance) {
            boolean committing = false;
            try {
                producer.beginTransaction();
                sending.run();
                if (chance < LEFT_OPEN) {
                    producer.flush();
                    open();
                    return new String[] {"fail", "left open"};
                }
                if (chance < LEFT_OPEN + ABORTED) {
                    producer.flush();
                    repeat(producer::abortTransaction);
                    return new String[] {"fail", "aborted"};
                }
                committing = true;
                repeat(producer::commitTransaction);
                return new String[] {"ok", null};
            } catch (KafkaException failure) {
                return new String[] {recover() || !committing ? "fail" : "unknown", failure.toString()};
            }
        }

        /** Aborts after an error. False if that needed a new producer, so that the outcome is not known. */
        boolean recover() {
            try {
                repeat(producer::abortTransaction);
                return true;
            } catch (KafkaException fatal) {
                open();
                return false;
            }
        }
    }

    /** The records of one transaction in one partition. */
    static class Part {
        long count;
        long sum;
    }

    /** Transfers money. */
    class Sender extends Transactional {
        Sender(int id) {
            super(id);
        }

        @Override
        void work() throws Exception {
            long begun = System.nanoTime();
            double sent = 0;
            long number = 0;
            while (!stopped) {
                sent += transfers(number++, random.nextInt(100));
                long ahead = (long) (sent / perSecond * 1000) - (System.nanoTime() - begun) / 1_000_000;
                if (ahead > 0) {
                    Thread.sleep(ahead);
                } else {
                    // What could not be sent in time is not caught up with.
                    begun -= ahead * 1_000_000;
                }
            }
            // The last transaction stays open: the coordinator has to abort it. Its producer is not closed, which would abort it.
            Map<Integer, Part> parts = new HashMap<>();
            try {
                producer.beginTransaction();
                transfer(number, 20, parts);
                producer.flush();
            } catch (KafkaException failure) {
                Load.error(client, "last transaction: " + failure);
            }
            tell(number, parts, "fail", "left open at the end");
        }

        int transfers(long number, int chance) {
            Map<Integer, Part> parts = new HashMap<>();
            // Half of the transactions are short, so that faults meet more commits.
            int transfers = random.nextBoolean() ? 1 + random.nextInt(20) : 50 + random.nextInt(200);
            String[] result = transaction(() -> transfer(number, transfers, parts), chance);
            tell(number, parts, result[0], result[1]);
            return transfers * 2;
        }

        void transfer(long number, int transfers, Map<Integer, Part> parts) {
            for (int transfer = 0; transfer < transfers; transfer++) {
                int from = random.nextInt(ACCOUNTS);
                int to = from + 1 + random.nextInt(partitions - 1);
                int amount = 1 + random.nextInt(100);
                send(number, from, -amount, parts);
                send(number, to, amount, parts);
            }
        }

        void send(long number, int account, long amount, Map<Integer, Part> parts) {
            int partition = account % partitions;
            Part part = parts.computeIfAbsent(partition, each -> new Part());
            byte[] value = (id + "/" + number + "/" + part.count + "/" + amount).getBytes(StandardCharsets.US_ASCII);
            part.count++;
            part.sum += amount;
            byte[] key = Integer.toString(account).getBytes(StandardCharsets.US_ASCII);
            producer.send(new ProducerRecord<>(topic, partition, key, value));
        }

        void tell(long number, Map<Integer, Part> parts, String state, String why) {
            ObjectNode line = Load.line(client, "transaction").put("state", state).put("producer", id).put("number", number);
            ArrayNode all = line.putArray("parts");
            parts.forEach((partition, part) -> all.addObject().put("partition", partition).put("count", part.count).put("sum", part.sum));
            if (why != null) {
                line.put("why", why);
            }
            Load.write(line);
            Load.OUT.flush();
        }
    }

    /** Reads all accounts and writes receipts for what it read, together with its offsets in one transaction. */
    class Copier extends Transactional {
        final List<TopicPartition> all = partitions(partitions);
        final Map<TopicPartition, Long> next = new HashMap<>();
        final KafkaConsumer<byte[], byte[]> consumer = consumer(Map.of("group.id", "bank-" + first));
        volatile JsonNode end;

        Copier() {
            super(first + 99);
        }

        @Override
        void work() {
            consumer.assign(all);
            rewind();
            while (!isAt(consumer, end)) {
                ConsumerRecords<byte[], byte[]> records = consumer.poll(Duration.ofMillis(200));
                if (records.isEmpty()) {
                    continue;
                }
                String[] result = transaction(() -> copy(records), random.nextInt(100));
                if (result[0].equals("ok")) {
                    records.partitions().forEach(partition -> next.put(partition, after(records, partition)));
                } else {
                    rewind();
                }
            }
        }

        /** Goes back to the committed offsets. */
        void rewind() {
            repeat(() -> {
                Map<TopicPartition, OffsetAndMetadata> committed = consumer.committed(new HashSet<>(all));
                for (TopicPartition partition : all) {
                    OffsetAndMetadata offset = committed.get(partition);
                    next.put(partition, offset == null ? 0 : offset.offset());
                    consumer.seek(partition, next.get(partition));
                }
            });
        }

        static long after(ConsumerRecords<byte[], byte[]> records, TopicPartition partition) {
            List<ConsumerRecord<byte[], byte[]>> some = records.records(partition);
            return some.get(some.size() - 1).offset() + 1;
        }

        void copy(ConsumerRecords<byte[], byte[]> records) {
            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
            for (TopicPartition partition : records.partitions()) {
                long to = after(records, partition);
                String value = partition.partition() + "/" + next.get(partition) + "/" + to + "/" + records.records(partition).size();
                producer.send(new ProducerRecord<>(topic, receipts, null, value.getBytes(StandardCharsets.US_ASCII)));
                offsets.put(partition, new OffsetAndMetadata(to));
            }
            producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
        }
    }

    /** Reads all partitions. */
    class Reader extends Thread {
        final String client = "java-reader-" + first;
        final KafkaConsumer<byte[], byte[]> consumer = consumer(Map.of());
        volatile JsonNode end;

        Reader() {
            setDaemon(true);
        }

        @Override
        public void run() {
            try {
                Load.noteClient(client);
                // The partitions after the accounts have receipts: one for each program.
                List<TopicPartition> all = partitions(partitions + 2);
                consumer.assign(all);
                all.forEach(partition -> consumer.seek(partition, 0));
                while (!isAt(consumer, end)) {
                    note(consumer.poll(Duration.ofMillis(200)));
                }
            } catch (Exception failure) {
                Load.error(client, "consume: " + failure);
            }
        }

        void note(ConsumerRecords<byte[], byte[]> records) {
            for (TopicPartition partition : records.partitions()) {
                boolean money = partition.partition() < partitions;
                ObjectNode line = Load.line(client, money ? "transfers" : "receipts").put("partition", partition.partition());
                ArrayNode runs = line.putArray(money ? "runs" : "receipts");
                ObjectNode last = null;
                for (ConsumerRecord<byte[], byte[]> record : records.records(partition)) {
                    long[] value = numbers(record);
                    if (money) {
                        last = transfer(runs, last, record.offset(), value);
                    } else {
                        runs.addObject().put("offset", record.offset()).put("partition", value[0]).put("from", value[1])
                            .put("to", value[2]).put("count", value[3]);
                    }
                }
                Load.write(line);
            }
            Load.OUT.flush();
        }

        static long[] numbers(ConsumerRecord<byte[], byte[]> record) {
            String[] parts = new String(record.value(), StandardCharsets.US_ASCII).split("/");
            long[] numbers = new long[parts.length];
            for (int part = 0; part < parts.length; part++) {
                numbers[part] = Long.parseLong(parts[part]);
            }
            return numbers;
        }

        /** Adds a record to the last run if it follows it, else to a new one. */
        static ObjectNode transfer(ArrayNode runs, ObjectNode last, long offset, long[] value) {
            boolean follows = last != null && last.get("producer").asLong() == value[0] && last.get("number").asLong() == value[1]
                && last.get("offset").asLong() + last.get("count").asLong() == offset
                && last.get("first").asLong() + last.get("count").asLong() == value[2];
            if (follows) {
                return last.put("count", last.get("count").asLong() + 1).put("sum", last.get("sum").asLong() + value[3]);
            }
            return runs.addObject().put("offset", offset).put("producer", value[0]).put("number", value[1]).put("first", value[2])
                .put("count", 1L).put("sum", value[3]);
        }
    }
}
