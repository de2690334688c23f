import java.util.Properties;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Runs paced producers side by side, and prints the topic, records, batches and requests of each.
 *
 * <p>Each argument is ADDRESS,TOPIC,SECONDS,RATE,BYTES,KEYS,LINGER_MS,BATCH_BYTES.
 */
public class Calibrate {
    public static void main(String[] cases) {
        for (String settings : cases) {
            new Thread(() -> produce(settings.split(","))).start();
        }
    }

    private static void produce(String[] settings) {
        String topic = settings[1];
        int seconds = Integer.parseInt(settings[2]);
        int rate = Integer.parseInt(settings[3]);
        byte[] value = new byte[Integer.parseInt(settings[4])];
        int keys = Integer.parseInt(settings[5]);
        var config = new Properties();
        config.put("bootstrap.servers", settings[0]);
        config.put("linger.ms", settings[6]);
        config.put("batch.size", settings[7]);
        config.put("metrics.sample.window.ms", "600000");
        var random = new Random(1);
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            // This record loads classes and connects before the schedule starts. It is not counted.
            producer.send(new ProducerRecord<>(topic, key(0), value));
            producer.flush();
            long start = System.nanoTime();
            for (int sent = 0; sent < seconds * rate; sent++) {
                LockSupport.parkNanos(start + sent * 1_000_000_000L / rate - System.nanoTime());
                producer.send(new ProducerRecord<>(topic, keys == 0 ? null : key(random.nextInt(keys)), value));
            }
            producer.flush();
            long records = Math.round(metric(producer, "record-send-total"));
            long batches = Math.round(metric(producer, "byte-total") / metric(producer, "batch-size-avg"));
            long requests = Math.round(records / metric(producer, "records-per-request-avg"));
            System.out.println(topic + " " + (records - 1) + " " + (batches - 1) + " " + (requests - 1));
        }
    }

    private static byte[] key(int number) {
        return String.format("%012d", number).getBytes();
    }

    private static double metric(KafkaProducer<?, ?> producer, String name) {
        var named = producer.metrics().values().stream().filter(it -> it.metricName().name().equals(name));
        return (double) named.findAny().orElseThrow().metricValue();
    }
}
