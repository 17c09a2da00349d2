import static org.junit.jupiter.api.Assertions.assertEquals;

import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

/** With ottla on PATH, run {@code mvn test}. */
class OrdersTest {
    @RegisterExtension final Ottla ottla = new Ottla("num.partitions=3");

    @Test
    void billingSeesTheOrder() throws Exception {
        Map<String, Object> config = Map.of(
                "bootstrap.servers", ottla.bootstrapServers(),
                "group.id", "billing",
                "auto.offset.reset", "earliest");
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", "one espresso")).get();
        }
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            assertEquals("one espresso", consumer.poll(Duration.ofSeconds(30)).iterator().next().value());
        }
    }

    @Test
    void theSchemaRegistryStartsEmpty() throws Exception {
        try (var body = URI.create(ottla.httpUrl() + "/subjects").toURL().openStream()) {
            assertEquals("[]", new String(body.readAllBytes()));
        }
    }
}
