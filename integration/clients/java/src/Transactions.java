// The commands of Client for transactions.
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;

final class Transactions {
    static final Map<String, KafkaProducer<String, String>> PRODUCERS = new HashMap<>();

    /** One step of a named transactional producer. */
    static ObjectNode step(JsonNode command) throws InterruptedException {
        ObjectNode done = Client.JSON.createObjectNode().put("event", "done");
        String name = command.get("producer").asText();
        KafkaProducer<String, String> producer = PRODUCERS.computeIfAbsent(name, unused -> create(command));
        String topic = command.path("topic").asText();
        try {
            switch (command.get("step").asText()) {
                case "init" -> producer.initTransactions();
                case "begin" -> producer.beginTransaction();
                case "send" -> producer.send(new ProducerRecord<>(topic, command.get("value").asText())).get();
                case "consume" -> done.put("value", consume(producer, command.get("group").asText(), topic));
                case "commit" -> producer.commitTransaction();
                case "abort" -> producer.abortTransaction();
                case "close" -> PRODUCERS.remove(name).close();
                default -> throw new IllegalArgumentException(command.toString());
            }
        } catch (KafkaException | ExecutionException error) {
            done.put("refused", error + ", caused by " + error.getCause());
        }
        return done;
    }

    static KafkaProducer<String, String> create(JsonNode command) {
        Properties properties = Client.properties();
        properties.put("transactional.id", command.get("id").asText());
        properties.put("transaction.timeout.ms", command.get("timeout_ms").asText());
        return new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer());
    }

    /** Takes the group's next record and adds the offset after it to the transaction. */
    static String consume(KafkaProducer<?, ?> producer, String group, String topic) {
        Properties properties = Client.properties();
        properties.put("group.id", group);
        properties.put("max.poll.records", "1");
        properties.put("fetch.max.wait.ms", "50");
        try (KafkaConsumer<byte[], byte[]> consumer = Client.consumer(properties)) {
            consumer.subscribe(List.of(topic));
            ConsumerRecords<byte[], byte[]> records;
            do {
                records = consumer.poll(Duration.ofSeconds(1));
            } while (records.isEmpty());
            producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
            return text(records.iterator().next());
        }
    }

    /** Reads a topic's only partition until a poll has returned the value `last`. */
    static ObjectNode values(JsonNode command) {
        ObjectNode done = Client.JSON.createObjectNode().put("event", "done");
        ArrayNode found = done.putArray("values");
        Properties properties = Client.properties();
        properties.put("isolation.level", command.get("isolation").asText());
        properties.put("fetch.max.wait.ms", "50");
        try (KafkaConsumer<byte[], byte[]> consumer = Client.consumer(properties)) {
            consumer.assign(List.of(new TopicPartition(command.get("topic").asText(), 0)));
            while (found.valueStream().noneMatch(command.get("last")::equals)) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> found.add(text(record)));
            }
        }
        return done;
    }

    static String text(ConsumerRecord<byte[], byte[]> record) {
        return new String(record.value(), StandardCharsets.UTF_8);
    }

    private Transactions() {}
}
