import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Transactions with Apache Kafka's Java clients: java -cp CLASSES:'JARS/*' Transactions HOST:PORT */
public class Transactions extends Checks {
    static String address, prefix;
    static Admin admin;

    public static void main(String[] args) throws Exception {
        address = args[0];
        client = "transactions";
        prefix = "txn-" + ProcessHandle.current().pid() + "-" + System.currentTimeMillis() % 100000 + "-";
        admin = Admin.create(Map.of("bootstrap.servers", address));
        check("committed is seen, aborted is not", Transactions::isolated);
        check("offsets are committed with what was written", Transactions::withOffsets);
        check("a producer that was replaced is fenced", Transactions::fenced);
        check("a transaction is given up as soon as the last one is committed", Transactions::givenUp);
        check("a transaction that takes too long is aborted", Transactions::timedOut);
        check("records are deleted in front of an open transaction", Transactions::trimmed);
        check("transactions are listed, described and fenced", Transactions::administered);
        check("a transaction is aborted in its partition", Transactions::abortedByHand);
        check("transaction.version is lowered and raised", Transactions::versions);
        end();
    }

    static String topic(String name, int partitions) throws Exception {
        admin.createTopics(List.of(new NewTopic(prefix + name, partitions, (short) 1))).all().get();
        eventually(() -> admin.describeTopics(List.of(prefix + name)).allTopicNames().get().get(prefix + name).partitions().stream().allMatch(it -> it.leader() != null), true, "leaders");
        return prefix + name;
    }

    static KafkaProducer<String, String> producer(String id, Object... settings) {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", address, "transactional.id", prefix + id, "max.block.ms", 30_000));
        for (int at = 0; at < settings.length; at += 2) config.put((String) settings[at], settings[at + 1]);
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    static KafkaConsumer<String, String> consumer(boolean isCommitted) {
        var isolation = isCommitted ? "read_committed" : "read_uncommitted";
        return new KafkaConsumer<>(Map.of("bootstrap.servers", address, "group.id", prefix + "group", "enable.auto.commit", false, "isolation.level", isolation), new StringDeserializer(), new StringDeserializer());
    }

    /** Returns all values up to the end offset that the consumer sees. */
    static List<String> read(String topic, boolean isCommitted) {
        try (var consumer = consumer(isCommitted)) {
            var places = consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
            consumer.assign(places);
            consumer.seekToBeginning(places);
            var ends = consumer.endOffsets(places);
            var found = new ArrayList<String>();
            while (places.stream().anyMatch(place -> consumer.position(place) < ends.get(place))) consumer.poll(Duration.ofMillis(100)).forEach(record -> found.add(record.value()));
            return found.stream().sorted().toList();
        }
    }

    static void send(KafkaProducer<String, String> producer, String topic, int partition, String value) throws Exception {
        producer.send(new ProducerRecord<>(topic, partition, null, value)).get();
    }

    static void isolated() throws Exception {
        String topic = topic("isolated", 3);
        try (var producer = producer("isolated")) {
            for (int at = 0; at < 6; at++) {
                producer.beginTransaction();
                for (int partition = 0; partition < 3; partition++) send(producer, topic, partition, "t" + at);
                if (at == 5) break;
                if (at % 2 == 0) producer.commitTransaction(); else producer.abortTransaction();
            }
            same(read(topic, true), List.of("t0", "t0", "t0", "t2", "t2", "t2", "t4", "t4", "t4"), "committed");
            same(read(topic, false).size(), 18, "all");
            producer.commitTransaction();
            eventually(() -> read(topic, true).size(), 12, "committed in the end");
        }
    }

    static void withOffsets() throws Exception {
        String input = topic("in", 1), output = topic("out", 1);
        var place = new TopicPartition(input, 0);
        try (var producer = producer("offsets"); var consumer = consumer(true)) {
            producer.beginTransaction();
            for (int at = 0; at < 10; at++) send(producer, input, 0, "r" + at);
            producer.commitTransaction();
            for (boolean isCommit : List.of(false, true)) {
                producer.beginTransaction();
                send(producer, output, 0, isCommit ? "kept" : "dropped");
                producer.sendOffsetsToTransaction(Map.of(place, new OffsetAndMetadata(7, "seven")), consumer.groupMetadata());
                // Fetching offsets waits while a transaction that commits them is open.
                if (isCommit) producer.commitTransaction(); else producer.abortTransaction();
                same(consumer.committed(Set.of(place)).get(place), isCommit ? new OffsetAndMetadata(7, "seven") : null, "offset after " + (isCommit ? "commit" : "abort"));
            }
            same(read(output, true), List.of("kept"), "output");
        }
        // A fenced member cannot commit offsets.
        try (var producer = producer("zombie"); var consumer = consumer(true)) {
            producer.beginTransaction();
            send(producer, output, 0, "zombie");
            var stale = new ConsumerGroupMetadata(prefix + "group", 77, "nobody", Optional.empty());
            fails(CommitFailedException.class, () -> {
                producer.sendOffsetsToTransaction(Map.of(place, new OffsetAndMetadata(9)), stale);
                producer.commitTransaction();
            });
            producer.abortTransaction();
            same(consumer.committed(Set.of(place)).get(place).offset(), 7L, "offset");
        }
    }

    static void fenced() throws Exception {
        String topic = topic("fenced", 1);
        try (var first = producer("fenced")) {
            first.beginTransaction();
            send(first, topic, 0, "first");
            try (var second = producer("fenced")) {
                second.beginTransaction();
                send(second, topic, 0, "second");
                fails(InvalidProducerEpochException.class, () -> send(first, topic, 0, "late"));
                second.commitTransaction();
            }
            same(read(topic, true), List.of("second"), "committed");
        }
    }

    /**
     * The client's sender looks for buffered records before it takes the lock for its next request. If it is preempted
     * between the two, it ends a transaction whose records are still buffered, and they join the next one.
     */
    static void givenUp() throws Exception {
        String topic = topic("given-up", 4);
        var unsent = new HashSet<String>();
        try (var producer = producer("given-up", "linger.ms", 5)) {
            for (int at = 0; at < 100; at++) {
                producer.beginTransaction();
                for (int partition = 0; partition < 4; partition++) producer.send(new ProducerRecord<>(topic, partition, null, "kept"));
                producer.flush();
                producer.commitTransaction();
                producer.beginTransaction();
                // The record is still buffered in the client, which aborts a transaction unknown to the
                // coordinator.
                var dropped = producer.send(new ProducerRecord<>(topic, 0, null, "dropped " + at));
                producer.abortTransaction();
                if (!dropped.isDone()) unsent.add("dropped " + at);
            }
            var committed = read(topic, true).stream().filter(it -> !unsent.contains(it)).toList();
            same(committed, Collections.nCopies(400, "kept"), "committed");
        }
    }

    static void timedOut() throws Exception {
        String topic = topic("slow", 1);
        try (var producer = producer("slow", "transaction.timeout.ms", 1000)) {
            producer.beginTransaction();
            send(producer, topic, 0, "slow");
            eventually(() -> admin.describeTransactions(List.of(prefix + "slow")).description(prefix + "slow").get().state(), TransactionState.COMPLETE_ABORT, "state");
            try {
                producer.commitTransaction();
                throw new AssertionError("committed after all");
            } catch (KafkaException expected) {
                same(read(topic, true), List.of(), "committed");
            }
        }
    }

    static void trimmed() throws Exception {
        String topic = topic("trimmed", 1);
        var place = new TopicPartition(topic, 0);
        try (var producer = producer("trimmed")) {
            producer.beginTransaction();
            for (int at = 0; at < 5; at++) send(producer, topic, 0, "r" + at);
            same(admin.deleteRecords(Map.of(place, RecordsToDelete.beforeOffset(3))).lowWatermarks().get(place).get().lowWatermark(), 3L, "start");
            same(read(topic, true), List.of(), "undecided");
            producer.commitTransaction();
            eventually(() -> read(topic, true), List.of("r3", "r4"), "what is left");
        }
    }

    static void administered() throws Exception {
        String topic = topic("shown", 2), id = prefix + "shown";
        try (var producer = producer("shown")) {
            producer.beginTransaction();
            send(producer, topic, 1, "open");
            var listed = admin.listTransactions(new ListTransactionsOptions().filterStates(Set.of(TransactionState.ONGOING))).all().get().stream().map(TransactionListing::transactionalId).toList();
            same(listed.contains(id), true, "listed");
            var found = admin.describeTransactions(List.of(id)).description(id).get();
            same(found.state() + " " + found.topicPartitions() + " " + found.transactionTimeoutMs(), "Ongoing [" + topic + "-1] 60000", "described");
            var open = admin.describeProducers(List.of(new TopicPartition(topic, 1))).partitionResult(new TopicPartition(topic, 1)).get().activeProducers();
            same(open.get(0).producerId() + " " + open.get(0).currentTransactionStartOffset(), found.producerId() + " OptionalLong[0]", "producers");
            admin.fenceProducers(List.of(id)).all().get();
            fails(InvalidProducerEpochException.class, () -> send(producer, topic, 1, "late"));
        }
        fails(TransactionalIdNotFoundException.class, () -> admin.describeTransactions(List.of(prefix + "nobody")).description(prefix + "nobody").get());
    }

    /** Aborts a hanging transaction, as kafka-transactions does. */
    static void abortedByHand() throws Exception {
        String topic = topic("hangs", 1);
        var place = new TopicPartition(topic, 0);
        try (var producer = producer("hangs")) {
            producer.beginTransaction();
            send(producer, topic, 0, "hangs");
            var open = admin.describeProducers(List.of(place)).partitionResult(place).get().activeProducers().get(0);
            admin.abortTransaction(new AbortTransactionSpec(place, open.producerId(), (short) open.producerEpoch(), open.coordinatorEpoch().orElse(0))).all().get();
            same(admin.describeProducers(List.of(place)).partitionResult(place).get().activeProducers().get(0).currentTransactionStartOffset(), OptionalLong.empty(), "open");
            same(read(topic, true), List.of(), "committed");
            producer.abortTransaction();
        }
    }

    static void versions() throws Exception {
        String topic = topic("versions", 1);
        for (short level : new short[] {1, 2}) {
            var way = level == 1 ? FeatureUpdate.UpgradeType.UNSAFE_DOWNGRADE : FeatureUpdate.UpgradeType.UPGRADE;
            admin.updateFeatures(Map.of("transaction.version", new FeatureUpdate(level, way)), new UpdateFeaturesOptions()).all().get();
            eventually(() -> admin.describeFeatures().featureMetadata().get().finalizedFeatures().get("transaction.version").maxVersionLevel(), level, "level");
            try (var producer = producer("versions-" + level)) {
                for (int at = 0; at < 4; at++) {
                    producer.beginTransaction();
                    send(producer, topic, 0, level + "." + at);
                    if (at % 2 == 0) producer.commitTransaction(); else producer.abortTransaction();
                }
            }
        }
        eventually(() -> read(topic, true), List.of("1.0", "1.2", "2.0", "2.2"), "committed");
    }
}
