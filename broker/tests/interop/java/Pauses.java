import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentSkipListSet;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The clients of leader_times.py, with the manual's settings for failover. The arguments are the addresses, and then
 * any of {@code write:TOPIC:RECORDS_PER_SECOND}, {@code transact:TOPIC} and {@code commit:TOPIC}. Ten times a second,
 * each client prints its argument and how many milliseconds its oldest operation has waited, or at most waited.
 */
public class Pauses {
    private static final byte[] VALUE = new byte[100];

    /** When each operation in flight started. */
    private final ConcurrentSkipListSet<Long> started = new ConcurrentSkipListSet<>();
    private final Properties settings = new Properties();
    private long longestNs;

    private Pauses(String addresses) {
        settings.put("bootstrap.servers", addresses);
        settings.put("request.timeout.ms", "1000");
        settings.put("socket.connection.setup.timeout.ms", "1000");
        settings.put("retry.backoff.max.ms", "200");
        settings.put("receive.buffer.bytes", "1048576");
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var clients = new Pauses[arguments.length];
        for (int at = 1; at < arguments.length; at++) {
            var client = new Pauses(arguments[0]);
            String[] words = arguments[at].split(":");
            new Thread(() -> client.run(words)).start();
            clients[at] = client;
        }
        while (true) {
            Thread.sleep(100);
            for (int at = 1; at < arguments.length; at++) {
                System.out.println(arguments[at] + " " + clients[at].takeLongestNs() / 1_000_000);
            }
        }
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private void run(String[] words) {
        try {
            switch (words[0]) {
                case "write" -> write(words[1], Integer.parseInt(words[2]));
                case "transact" -> transact(words[1]);
                case "commit" -> commit(words[1]);
                default -> throw new IllegalArgumentException(words[0]);
            }
        } catch (InterruptedException error) {
            fail(error);
        }
    }

    private long start() {
        long now = System.nanoTime();
        started.add(now);
        return now;
    }

    private synchronized void end(long startedNs) {
        started.remove(startedNs);
        longestNs = Math.max(longestNs, System.nanoTime() - startedNs);
    }

    private synchronized long takeLongestNs() {
        Long oldest = started.ceiling(Long.MIN_VALUE);
        long longest = Math.max(longestNs, oldest == null ? 0 : System.nanoTime() - oldest);
        longestNs = 0;
        return longest;
    }

    private KafkaProducer<byte[], byte[]> producer() {
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    /** Writes to each partition in turn. */
    private void write(String topic, int rate) throws InterruptedException {
        // Each partition in flight takes a whole batch of the producer's buffer.
        settings.put("batch.size", "1024");
        var producer = producer();
        int partitions = producer.partitionsFor(topic).size();
        long beganNs = System.nanoTime();
        for (long sent = 0; ; Thread.sleep(50)) {
            for (; sent < (System.nanoTime() - beganNs) / 1000 * rate / 1_000_000; sent++) {
                long startedNs = start();
                producer.send(new ProducerRecord<>(topic, (int) (sent % partitions), null, VALUE), (where, error) -> {
                    if (error != null) {
                        fail(error);
                    }
                    end(startedNs);
                });
            }
        }
    }

    /** Each transaction writes to all partitions. */
    private void transact(String topic) throws InterruptedException {
        settings.put("transactional.id", topic);
        settings.put("request.timeout.ms", "400");
        var producer = producer();
        producer.initTransactions();
        int partitions = producer.partitionsFor(topic).size();
        for (; ; Thread.sleep(20)) {
            long startedNs = start();
            producer.beginTransaction();
            for (int partition = 0; partition < partitions; partition++) {
                producer.send(new ProducerRecord<>(topic, partition, null, VALUE));
            }
            producer.commitTransaction();
            end(startedNs);
        }
    }

    private void commit(String topic) throws InterruptedException {
        settings.put("group.id", topic);
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        for (long offset = 0; ; offset++, Thread.sleep(20)) {
            long startedNs = start();
            var offsets = Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(offset));
            consumer.commitSync(offsets, Duration.ofMinutes(1));
            end(startedNs);
        }
    }
}
