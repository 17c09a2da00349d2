import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.common.TopicPartition;

/**
 * Runs OldClient, and then reads its topics in a group with the Java consumer of Kafka 0.10.
 * Usage: OldGroupClient HOST:PORT.
 */
public class OldGroupClient extends OldClient {
    public static void main(String[] args) throws Exception {
        long started = System.currentTimeMillis();
        OldClient.main(args);
        Properties settings = new Properties();
        settings.put("bootstrap.servers", args[0]);
        settings.put("group.id", "old");
        settings.put("auto.offset.reset", "earliest");
        settings.put("key.deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        settings.put("value.deserializer", settings.get("key.deserializer"));
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(settings)) {
            consumer.subscribe(CODECS.stream().map(codec -> "old-" + codec).toList());
            Map<String, Long> counts = new HashMap<>();
            for (int left = CODECS.size() * RECORDS; left > 0; ) {
                for (ConsumerRecord<String, String> record : consumer.poll(1_000)) {
                    check(record.offset(), counts.merge(record.topic(), 1L, Long::sum) - 1);
                    check(record.value(), value(record.offset()));
                    check(record.timestamp() >= started, true);
                    left--;
                }
            }
            consumer.commitSync();
            for (TopicPartition partition : consumer.assignment()) {
                check(consumer.committed(partition).offset(), (long) RECORDS);
                check(consumer.offsetsForTimes(Map.of(partition, started)).get(partition).offset(), 0L);
            }
        }
    }
}
