import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** An application for failover.py, which describes its arguments and output. */
public class Failover {
    public static void main(String[] arguments) throws Exception {
        String topic = arguments[1];
        var settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("group.id", topic);
        settings.put("auto.offset.reset", "earliest");
        if (arguments[2].equals("tuned")) {
            settings.put("request.timeout.ms", "1000");
            settings.put("socket.connection.setup.timeout.ms", "1000");
            settings.put("retry.backoff.max.ms", "200");
        }
        new Thread(() -> consume(settings, topic)).start();
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (int number = 0; ; number++) {
            for (int partition = 0; partition < 3; partition++) {
                producer.send(new ProducerRecord<>(topic, partition, null, Integer.toString(number)));
            }
            Thread.sleep(100);
        }
    }

    private static void consume(Properties settings, String topic) {
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            consumer.poll(Duration.ofSeconds(1)).forEach(it -> System.out.println(it.partition() + " " + it.offset() + " " + it.value()));
        }
    }
}
