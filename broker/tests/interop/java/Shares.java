import static org.apache.kafka.clients.consumer.AcknowledgeType.*;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Function;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

/** The Java share consumer and Apache Kafka's share group tools: java -cp CLASSES:'JARS/*' Shares HOST:PORT */
public class Shares extends GroupTools {
    static final Duration TIMEOUT = Duration.ofSeconds(90);
    static final String MODE = "share.acknowledgement.mode", LOCK = "share.record.lock.duration.ms", LIMIT = "share.delivery.count.limit";

    public static void main(String[] args) throws Exception {
        address = args[0];
        client = "java-shares";
        prefix = "shares-" + ProcessHandle.current().pid() + "-" + System.currentTimeMillis() % 100000 + "-";
        admin = Admin.create(Map.of("bootstrap.servers", address));
        producer = new KafkaProducer<>(Map.of("bootstrap.servers", address, "compression.type", "lz4"), new ByteArraySerializer(), new ByteArraySerializer());
        // Dead letters need this level.
        admin.updateFeatures(Map.of("share.version", new FeatureUpdate((short) 2, FeatureUpdate.UpgradeType.UPGRADE)), new UpdateFeaturesOptions()).all().get();
        var checks = new ConcurrentChecks();
        checks.add("a renewed lock outlasts its duration", Shares::renewed);
        checks.add("an expired lock passes the record to another consumer", Shares::expired);
        checks.add("four consumers share one partition", Shares::shared);
        checks.add("the next poll accepts implicitly, and closing releases", Shares::implicit);
        checks.add("rejected and undeliverable records become dead letters", Shares::deadLetters);
        checks.add("read_committed skips aborted records", Shares::committedOnly);
        checks.add("a consumer follows a topic that is deleted and created again", Shares::recreated);
        checks.run(4);
        // The tools replace System.out, so they run alone.
        check("kafka-share-groups lists and describes", Shares::describedByTool);
        check("kafka-console-share-consumer; kafka-share-groups resets and deletes", Shares::resetByTool);
        producer.close();
        admin.close();
        end();
    }

    /** Creates a topic with one partition, and a group of the same name that reads it from the start. */
    static String queue(String name, int records, Map<String, String> settings) throws Exception {
        var all = new HashMap<>(settings);
        all.put("share.auto.offset.reset", "earliest");
        var changes = all.entrySet().stream().map(it -> new AlterConfigOp(new ConfigEntry(it.getKey(), it.getValue()), AlterConfigOp.OpType.SET)).toList();
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, prefix + name), changes)).all().get();
        String queue = topic(name, 1);
        produce(queue, 0, records, System.currentTimeMillis());
        return queue;
    }

    static ShareConsumer<String, String> consumer(String queue, Map<String, Object> settings) {
        var all = new HashMap<String, Object>(Map.of("bootstrap.servers", address, "group.id", queue, "client.id", "worker", MODE, "explicit"));
        all.putAll(settings);
        var consumer = new KafkaShareConsumer<>(all, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(queue));
        return consumer;
    }

    static List<ConsumerRecord<String, String>> poll(ShareConsumer<String, String> consumer) throws Exception {
        var records = new ArrayList<ConsumerRecord<String, String>>();
        eventually(() -> {
            consumer.poll(TIMEOUT).forEach(records::add);
            return !records.isEmpty();
        }, true, "records arrive");
        return records;
    }

    static void commit(ShareConsumer<String, String> consumer) {
        same(consumer.commitSync(TIMEOUT).values().stream().flatMap(Optional::stream).toList(), List.of(), "errors of the commit");
    }

    /** Acknowledges at least `count` deliveries, and returns them sorted, as "value#delivery count". */
    static List<String> work(ShareConsumer<String, String> consumer, int count, Function<Long, AcknowledgeType> typeOfOffset) throws Exception {
        var deliveries = new ArrayList<String>();
        while (deliveries.size() < count) {
            for (var record : poll(consumer)) {
                deliveries.add(record.value() + "#" + record.deliveryCount().orElseThrow());
                consumer.acknowledge(record, typeOfOffset.apply(record.offset()));
            }
            commit(consumer);
        }
        return deliveries.stream().sorted().toList();
    }

    static long lag(String queue) throws Exception {
        var offsets = admin.listShareGroupOffsets(Map.of(queue, new ListShareGroupOffsetsSpec())).partitionsToOffsetInfo(queue).get();
        return Optional.ofNullable(offsets.get(new TopicPartition(queue, 0))).flatMap(SharePartitionOffsetInfo::lag).orElse(-1L);
    }

    static void renewed() throws Exception {
        String queue = queue("renewed", 1, Map.of(LOCK, "6000"));
        try (var consumer = consumer(queue, Map.of())) {
            var record = poll(consumer).get(0);
            same(consumer.acquisitionLockTimeoutMs(), Optional.of(6000), "the lock's duration");
            for (long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(7); System.nanoTime() < end; Thread.sleep(300)) {
                consumer.acknowledge(record, RENEW);
                commit(consumer);
                record = poll(consumer).get(0);
            }
            same(record.deliveryCount(), Optional.of((short) 1), "deliveries");
            consumer.acknowledge(record, ACCEPT);
            commit(consumer);
        }
        same(lag(queue), 0L, "lag");
    }

    static void expired() throws Exception {
        String queue = queue("expired", 1, Map.of(LOCK, "4000", LIMIT, "10"));
        // Without a strict limit, the slow consumer would prefetch the record that it lost.
        try (var slow = consumer(queue, Map.of("share.acquire.mode", "record_limit")); var other = consumer(queue, Map.of())) {
            var lost = poll(slow).get(0);
            same(poll(other).get(0).deliveryCount().orElseThrow() > 1, true, "is a redelivery");
            slow.acknowledge(lost, ACCEPT);
            same(slow.commitSync(TIMEOUT).values().stream().flatMap(Optional::stream).map(Object::getClass).toList(), List.of(InvalidRecordStateException.class), "errors of the late commit");
        }
        same(lag(queue), 1L, "lag");
    }

    static void shared() throws Exception {
        int count = 5000, consumers = 4;
        String queue = queue("shared", count, Map.of(LOCK, "60000"));
        var values = new LinkedBlockingQueue<String>();
        var allHoldRecords = new CountDownLatch(consumers);
        Callable<Void> worker = () -> {
            try (var consumer = consumer(queue, Map.of("share.acquire.mode", "record_limit", "max.poll.records", 70))) {
                eventually(() -> {
                    var records = consumer.poll(Duration.ofMillis(200));
                    same(records.count() <= 70, true, "within the record limit");
                    if (!records.isEmpty()) {
                        allHoldRecords.countDown();
                        same(allHoldRecords.await(60, TimeUnit.SECONDS), true, "all hold records at once");
                    }
                    records.forEach(consumer::acknowledge);
                    commit(consumer);
                    records.forEach(record -> values.add(record.value()));
                    return values.size() >= count;
                }, true, "all records arrive");
            }
            return null;
        };
        for (var done : Executors.newCachedThreadPool().invokeAll(Collections.nCopies(consumers, worker))) done.get();
        same(values.stream().sorted().toList(), lines(count).stream().sorted().toList(), "values");
        same(lag(queue), 0L, "lag");
    }

    static void implicit() throws Exception {
        String queue = queue("implicit", 1, Map.of(LOCK, "60000"));
        try (var consumer = consumer(queue, Map.of(MODE, "implicit"))) {
            same(poll(consumer).get(0).value(), "line 0", "the first record");
            producer.send(new ProducerRecord<>(queue, bytes("held"))).get();
            same(poll(consumer).get(0).value(), "held", "the second record");
        }
        try (var consumer = consumer(queue, Map.of())) {
            same(work(consumer, 1, offset -> ACCEPT), List.of("held#2"), "deliveries");
        }
    }

    static void deadLetters() throws Exception {
        var target = new TopicPartition("dlq." + prefix + "failing", 0);
        admin.createTopics(List.of(new NewTopic(target.topic(), 1, (short) 1).configs(Map.of("errors.deadletterqueue.group.enable", "true")))).all().get();
        String queue = queue("failing", 3, Map.of(LIMIT, "3", "errors.deadletterqueue.topic.name", target.topic(), "errors.deadletterqueue.copy.record.enable", "true"));
        try (var consumer = consumer(queue, Map.of())) {
            same(work(consumer, 5, Map.of(0L, RELEASE, 1L, ACCEPT, 2L, REJECT)::get), List.of("line 0#1", "line 0#2", "line 0#3", "line 1#1", "line 2#1"), "deliveries");
            eventually(() -> lag(queue), 0L, "lag");
        }
        try (var reader = new KafkaConsumer<>(Map.of("bootstrap.servers", address, "auto.offset.reset", "earliest"), new StringDeserializer(), new StringDeserializer())) {
            reader.assign(List.of(target));
            var counts = new HashMap<String, String>();
            eventually(() -> {
                reader.poll(Duration.ofMillis(200)).forEach(it -> counts.put(it.value(), new String(it.headers().lastHeader("__dlq.errors.delivery.count").value(), StandardCharsets.UTF_8)));
                return counts;
            }, Map.of("line 0", "3", "line 2", "1"), "dead letters and their delivery counts");
        }
    }

    static void committedOnly() throws Exception {
        String queue = queue("committed", 0, Map.of("share.isolation.level", "read_committed"));
        try (var writer = new KafkaProducer<>(Map.of("bootstrap.servers", address, "transactional.id", queue), new StringSerializer(), new StringSerializer())) {
            writer.initTransactions();
            for (String value : List.of("aborted", "first", "aborted", "aborted", "second", "aborted")) {
                writer.beginTransaction();
                writer.send(new ProducerRecord<>(queue, value)).get();
                if (value.equals("aborted")) writer.abortTransaction(); else writer.commitTransaction();
            }
        }
        producer.send(new ProducerRecord<>(queue, bytes("third"))).get();
        try (var consumer = consumer(queue, Map.of())) {
            same(work(consumer, 3, offset -> ACCEPT), List.of("first#1", "second#1", "third#1"), "deliveries");
        }
    }

    static void recreated() throws Exception {
        String queue = queue("recreated", 2, Map.of());
        try (var consumer = consumer(queue, Map.of("allow.auto.create.topics", false));
             var writer = new KafkaProducer<>(Map.of("bootstrap.servers", address), new StringSerializer(), new StringSerializer())) {
            same(work(consumer, 2, offset -> ACCEPT), List.of("line 0#1", "line 1#1"), "deliveries");
            admin.deleteTopics(List.of(queue)).all().get();
            eventually(() -> lag(queue), -1L, "lag of the deleted topic");
            try {
                topic("recreated", 1);
            } catch (ExecutionException error) {
                // A metadata refresh of the first producer may have created it.
                if (!(error.getCause() instanceof TopicExistsException)) throw error;
            }
            writer.send(new ProducerRecord<>(queue, "new")).get();
            same(poll(consumer).get(0).value(), "new", "the new topic's record");
        }
    }

    static void describedByTool() throws Exception {
        String queue = queue("described", 5, Map.of(LOCK, "60000"));
        try (var consumer = consumer(queue, Map.of())) {
            work(consumer, 5, offset -> offset == 0 ? RELEASE : ACCEPT);
            holds(shareGroups("--list"), queue);
            holds(shareGroups("--list", "--state", "stable"), queue + " Stable");
            holds(tool("GroupsCommand", "--list", "--share"), queue + " Share share");
            same(groups("--list").contains(queue), false, "is listed as a consumer group");
            holds(shareGroups("--describe", "--group", queue), queue + " " + queue + " 0 0 1");
            matches(shareGroups("--describe", "--group", queue, "--state"), queue + " .* Stable 1");
            matches(shareGroups("--describe", "--group", queue, "--members", "--verbose"), queue + " \\S+ /127.0.0.1 worker 1 \\d+ " + queue + ":0");
            fails(GroupNotEmptyException.class, () -> admin.deleteShareGroups(List.of(queue)).all().get());
        }
    }

    static void resetByTool() throws Exception {
        String queue = queue("reset", 20, Map.of());
        same(console(queue, 20), lines(20), "printed");
        same(lag(queue), 0L, "lag");
        holds(shareGroups("--reset-offsets", "--group", queue, "--all-topics", "--to-earliest", "--execute"), queue + " " + queue + " 0 0");
        same(lag(queue), 20L, "lag after the reset");
        same(console(queue, 20, "--reject"), lines(20), "printed after the reset");
        same(lag(queue), 0L, "lag after rejecting");
        holds(shareGroups("--delete-offsets", "--group", queue, "--topic", queue), queue + " Successful");
        same(lag(queue), -1L, "lag without offsets");
        same(console(queue, 20), lines(20), "printed after deleting the offsets");
        matches(shareGroups("--delete", "--group", queue), "Deletion .* was successful.");
        same(shareGroups("--list").contains(queue), false, "is listed after its deletion");
    }

    static List<String> console(String queue, int count, String... more) throws Exception {
        var args = Stream.of("--topic", queue, "--group", queue, "--max-messages", String.valueOf(count), "--timeout-ms", "60000");
        return tool("consumer.ConsoleShareConsumer", Stream.concat(args, Stream.of(more)).toArray(String[]::new)).stream().filter(line -> line.startsWith("line")).toList();
    }

    static List<String> shareGroups(String... args) throws Exception { return tool("consumer.group.ShareGroupCommand", args); }

    static List<String> lines(int count) { return IntStream.range(0, count).mapToObj(at -> "line " + at).toList(); }

    static byte[] bytes(String text) { return text.getBytes(StandardCharsets.UTF_8); }
}
