import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.*;

/**
 * Copies records in transactions (see transform.py): java -cp CLASSES:'JARS/*' Transform HOST:PORT INPUT
 * OUTPUT
 */
public class Transform {
    static volatile boolean isOver;

    public static void main(String[] args) {
        var listener = new Thread(Transform::listen);
        listener.setDaemon(true);
        listener.start();
        while (!isOver) {
            try (var producer = producer(args[0], args[2]); var consumer = consumer(args[0], args[2])) {
                producer.initTransactions();
                consumer.subscribe(List.of(args[1]));
                for (int at = 1; !isOver; at++) copy(producer, consumer, args[2], at % 10 != 0);
            } catch (KafkaException error) {
                System.out.println("restarting " + error);
            }
        }
    }

    static void listen() {
        try {
            while (System.in.read() >= 0) {}
        } catch (java.io.IOException gone) {
            // Treat an error as the end of input.
        }
        isOver = true;
    }

    static void copy(Producer<byte[], byte[]> producer, Consumer<byte[], byte[]> consumer, String output, boolean commits) {
        var records = consumer.poll(Duration.ofMillis(100));
        if (records.isEmpty()) return;
        producer.beginTransaction();
        for (var record : records) producer.send(new ProducerRecord<>(output, record.partition(), record.key(), record.value()));
        producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
        if (commits) {
            producer.commitTransaction();
            System.out.println("committed");
        } else {
            producer.abortTransaction();
            // Rewind, so that the aborted records are read again.
            consumer.committed(consumer.assignment()).forEach((place, offset) -> consumer.seek(place, offset == null ? 0 : offset.offset()));
        }
    }

    static Producer<byte[], byte[]> producer(String address, String id) {
        var settings = Map.<String, Object>of("bootstrap.servers", address, "transactional.id", id, "reconnect.backoff.max.ms", 200);
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    static Consumer<byte[], byte[]> consumer(String address, String group) {
        var settings = Map.<String, Object>of("bootstrap.servers", address, "group.id", group, "group.instance.id", group, "isolation.level", "read_committed", "enable.auto.commit", false, "auto.offset.reset", "earliest", "reconnect.backoff.max.ms", 200);
        return new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }
}
