import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.*;
import java.util.concurrent.Future;
import kafka.api.FetchRequestBuilder;
import kafka.api.PartitionOffsetRequestInfo;
import kafka.common.TopicAndPartition;
import kafka.javaapi.*;
import kafka.javaapi.consumer.SimpleConsumer;
import kafka.message.MessageAndOffset;
import org.apache.kafka.clients.producer.*;

/**
 * Writes to the topic old-CODEC with the Java producer of Kafka 0.8 or 0.10, and reads it back with
 * the Scala consumer of that release. Usage: OldClient HOST:PORT.
 */
public class OldClient {
    static final List<String> CODECS = Arrays.asList("none", "gzip", "snappy", "lz4");
    static final int RECORDS = 200;

    public static void main(String[] args) throws Exception {
        for (String codec : CODECS) {
            produce(args[0], "old-" + codec, codec);
            consume(args[0], "old-" + codec);
        }
    }

    static String value(long offset) {
        return ("value " + offset + " ").repeat(10);
    }

    static void check(Object found, Object expected) {
        if (!Objects.equals(found, expected)) {
            throw new AssertionError(found + " instead of " + expected);
        }
    }

    static void produce(String address, String topic, String codec) throws Exception {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", address);
        settings.put("compression.type", codec);
        settings.put("linger.ms", "20");
        settings.put("key.serializer", "org.apache.kafka.common.serialization.StringSerializer");
        settings.put("value.serializer", "org.apache.kafka.common.serialization.StringSerializer");
        KafkaProducer<String, String> producer = new KafkaProducer<>(settings);
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (int i = 0; i < RECORDS; i++) {
            sent.add(producer.send(new ProducerRecord<>(topic, "key " + i, value(i))));
        }
        for (int i = 0; i < RECORDS; i++) {
            check(sent.get(i).get().offset(), (long) i);
        }
        producer.close();
    }

    static void consume(String address, String topic) {
        String[] parts = address.split(":");
        SimpleConsumer consumer =
            new SimpleConsumer(parts[0], Integer.parseInt(parts[1]), 30_000, 65_536, "old");
        TopicMetadataRequest metadata = new TopicMetadataRequest(List.of(topic));
        check(consumer.send(metadata).topicsMetadata().get(0).partitionsMetadata().size(), 1);
        Map<TopicAndPartition, PartitionOffsetRequestInfo> latest =
            Map.of(new TopicAndPartition(topic, 0), new PartitionOffsetRequestInfo(-1, 5));
        long[] offsets =
            consumer.getOffsetsBefore(new OffsetRequest(latest, (short) 0, "old")).offsets(topic, 0);
        check(Arrays.toString(offsets), "[" + RECORDS + ", 0]");

        // Start inside a batch, and fetch less than a batch at a time.
        long next = 3;
        while (next < RECORDS) {
            long from = next;
            FetchResponse response =
                consumer.fetch(new FetchRequestBuilder().addFetch(topic, 0, from, 2_000).build());
            check(response.errorCode(topic, 0), (short) 0);
            for (MessageAndOffset found : response.messageSet(topic, 0)) {
                found.message().ensureValid();
                check(found.offset(), next);
                check(text(found.message().key()), "key " + next);
                check(text(found.message().payload()), value(next++));
            }
            check(next > from, true);
        }
        consumer.close();
    }

    static String text(ByteBuffer bytes) {
        return StandardCharsets.UTF_8.decode(bytes).toString();
    }
}
