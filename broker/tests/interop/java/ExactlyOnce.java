import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.*;

/**
 * Exactly-once Kafka Streams, on a broker that is killed repeatedly until FILE exists.
 *
 *   java -cp CLASSES:'JARS/*' ExactlyOnce HOST:PORT FILE [GROUP_PROTOCOL ...]
 *
 * Each occurrence of a word increases its count by one, and each count appears in the output once.
 * One application runs for each protocol, by default only for `classic`. FILE.ready is created once they
 * have tasks.
 */
public class ExactlyOnce extends Checks {
    static final int PARTITIONS = 3;
    static final List<String> WORDS = List.of("mill", "stream", "wheel", "grain", "flour", "stone", "weir", "sluice", "race", "pond");
    static final Map<String, Long> sent = new TreeMap<>();
    static String input = "lines";

    public static void main(String[] args) throws Exception {
        client = "exactly-once";
        var directory = Files.createTempDirectory("exactly-once");
        var protocols = args.length > 2 ? List.of(args).subList(2, args.length) : List.of("classic");
        check("words are counted once while the broker is killed; " + String.join(" and ", protocols), () -> counted(args[0], Path.of(args[1]), directory, protocols));
        try (var files = Files.walk(directory)) { files.sorted(Comparator.reverseOrder()).forEach(file -> file.toFile().delete()); }
        end();
    }

    static void counted(String address, Path over, Path directory, List<String> protocols) throws Exception {
        var ids = protocols.stream().collect(Collectors.toMap(protocol -> protocol, protocol -> protocol.equals("classic") ? "exact" : "exact-" + protocol));
        try (var admin = Admin.create(Map.of("bootstrap.servers", address))) {
            admin.createTopics(Stream.concat(Stream.of(input), ids.values().stream().map(ExactlyOnce::output)).map(name -> new NewTopic(name, Optional.of(PARTITIONS), Optional.empty())).toList()).all().get();
        }
        var applications = protocols.stream().map(protocol -> start(settings(address, directory, ids.get(protocol), protocol))).toList();
        for (var streams : applications) eventually(() -> streams.metadataForLocalThreads().stream().anyMatch(thread -> !thread.activeTasks().isEmpty()), true, "has tasks");
        Files.createFile(Path.of(over + ".ready"));
        feed(address, over);
        try {
            ids.values().forEach(id -> check(read(address, id)));
        } finally {
            applications.forEach(streams -> same(streams.close(Duration.ofSeconds(60)), true, "stopped in time"));
        }
    }

    static String output(String id) { return id + "-counts"; }

    static KafkaStreams start(Properties settings) {
        var streams = new KafkaStreams(topology(settings.getProperty("application.id")), settings);
        // Replace a stream thread after an unrecoverable error.
        streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.REPLACE_THREAD);
        streams.start();
        return streams;
    }

    static Topology topology(String id) {
        var builder = new StreamsBuilder();
        builder.stream(input, Consumed.with(Serdes.String(), Serdes.String())).flatMapValues(line -> List.of(line.split(" "))).groupBy((key, word) -> word, Grouped.with("words", Serdes.String(), Serdes.String()))
            .count(Materialized.as("counted")).toStream().to(output(id), Produced.with(Serdes.String(), Serdes.Long()));
        return builder.build();
    }

    static Properties settings(String address, Path directory, String id, String protocol) {
        var settings = new Properties();
        settings.putAll(Map.of("application.id", id, "bootstrap.servers", address, "state.dir", directory.toString(), "processing.guarantee", "exactly_once_v2", "commit.interval.ms", 100, "num.stream.threads", 2,
            "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class, "auto.offset.reset", "earliest", "statestore.cache.max.bytes", 0));
        settings.putAll(Map.of("group.protocol", protocol, "transaction.timeout.ms", 10_000, "reconnect.backoff.max.ms", 200, "repartition.purge.interval.ms", 1000));
        if (protocol.equals("classic")) settings.putAll(Map.of("consumer.session.timeout.ms", 6000, "consumer.heartbeat.interval.ms", 300));
        return settings;
    }

    /** An idempotent producer writes each line once, whatever happens to the broker. */
    static void feed(String address, Path over) throws Exception {
        var random = new Random(1);
        var settings = Map.<String, Object>of("bootstrap.servers", address, "linger.ms", 5, "delivery.timeout.ms", 300_000, "reconnect.backoff.max.ms", 200);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int at = 0; !Files.exists(over); at++) {
                var line = random.ints(1 + random.nextInt(6), 0, WORDS.size()).mapToObj(WORDS::get).toList();
                line.forEach(word -> sent.merge(word, 1L, Long::sum));
                producer.send(new ProducerRecord<>(input, at % PARTITIONS, null, String.join(" ", line)));
                if (at % 20 == 0) Thread.sleep(10);
            }
            producer.flush();
        }
    }

    /** Returns each word's counts, in the order in which a read_committed consumer sees them. */
    static Map<String, List<Long>> read(String address, String id) {
        long words = sent.values().stream().mapToLong(count -> count).sum();
        System.err.println(id + ": " + words + " words");
        var found = new TreeMap<String, List<Long>>();
        var settings = Map.<String, Object>of("bootstrap.servers", address, "isolation.level", "read_committed");
        try (var reader = new KafkaConsumer<>(settings, new StringDeserializer(), new LongDeserializer())) {
            var places = IntStream.range(0, PARTITIONS).mapToObj(at -> new TopicPartition(output(id), at)).toList();
            reader.assign(places);
            reader.seekToBeginning(places);
            long count = 0, end = System.nanoTime() + Duration.ofSeconds(120).toNanos();
            while (count < words && System.nanoTime() < end) {
                for (var record : reader.poll(Duration.ofMillis(200))) {
                    found.computeIfAbsent(record.key(), word -> new ArrayList<>()).add(record.value());
                    count++;
                }
            }
            // No further records may follow.
            reader.poll(Duration.ofSeconds(1)).forEach(record -> found.get(record.key()).add(record.value()));
        }
        return found;
    }

    static void check(Map<String, List<Long>> found) {
        same(found.keySet(), sent.keySet(), "words");
        sent.forEach((word, count) -> {
            var counts = found.get(word);
            for (int at = 0; at < counts.size(); at++) if (counts.get(at) != at + 1) throw new AssertionError(word + ": " + counts.get(at) + " in the place of " + (at + 1) + ", of " + count);
            same((long) counts.size(), count, "counts of " + word);
        });
    }
}
