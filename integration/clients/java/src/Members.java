// Serves Java consumers to the scenarios in ../../go/groups, whose library_test.go has the protocol.
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class Members implements ConsumerRebalanceListener {
    private static final Duration POLL = Duration.ofMillis(250);

    private KafkaConsumer<String, String> consumer;
    private KafkaShareConsumer<String, String> worker;
    private KafkaProducer<String, String> producer;
    private ConsumerRecords<String, String> polled;
    private ObjectNode reply;

    public static void main(String[] args) throws IOException {
        ServerSocket server = new ServerSocket(0, 128, InetAddress.getByName("127.0.0.1"));
        System.out.println(server.getLocalPort());
        acceptNext(server);
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    private static void acceptNext(ServerSocket server) {
        new Thread(() -> {
            try (Socket socket = server.accept()) {
                acceptNext(server);
                new Members().serve(socket);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }).start();
    }

    private void serve(Socket socket) throws IOException {
        var in = new BufferedReader(new InputStreamReader(socket.getInputStream(), StandardCharsets.UTF_8));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            JsonNode request = Client.JSON.readTree(line);
            reply = Client.JSON.createObjectNode();
            try {
                switch (request.get("Do").asText()) {
                    case "open" -> open(request);
                    case "poll" -> poll();
                    case "commit" -> consumer.commitSync(polled.nextOffsets());
                    case "copy" -> copy(request.get("Topic").asText());
                    case "acknowledge" -> acknowledge(request.get("Verdicts"));
                    case "close" -> close();
                    default -> throw new IllegalArgumentException(line);
                }
            } catch (RuntimeException error) {
                reply.put("Error", error + ", caused by " + error.getCause());
            }
            socket.getOutputStream().write((reply + "\n").getBytes(StandardCharsets.UTF_8));
        }
    }

    private void open(JsonNode request) {
        Map<String, Object> config = new HashMap<>();
        request.get("Config").properties().forEach(it -> config.put(it.getKey(), it.getValue().asText()));
        String topic = request.get("Topic").asText();
        if (config.containsKey("share.acknowledgement.mode")) {
            worker = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
            worker.subscribe(List.of(topic));
            return;
        }
        if (config.containsKey("transactional.id")) {
            producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
            producer.initTransactions();
        }
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        if (topic.startsWith("^")) {
            consumer.subscribe(new SubscriptionPattern(topic), this);
        } else {
            consumer.subscribe(List.of(topic), this);
        }
    }

    private void poll() {
        polled = worker != null ? worker.poll(POLL) : consumer.poll(POLL);
        for (var record : polled) {
            reply.withArray("Records").addObject().put("Partition", record.partition())
                .put("ID", Integer.parseInt(record.value().strip()))
                .put("Count", record.deliveryCount().orElse((short) 0));
        }
    }

    private void copy(String topic) {
        producer.beginTransaction();
        polled.forEach(record -> producer.send(new ProducerRecord<>(topic, record.value())));
        producer.sendOffsetsToTransaction(polled.nextOffsets(), consumer.groupMetadata());
        producer.commitTransaction();
    }

    private void acknowledge(JsonNode verdicts) {
        int index = 0;
        for (var record : polled) {
            worker.acknowledge(record, AcknowledgeType.forId((byte) verdicts.get(index++).asInt()));
        }
        ObjectNode codes = reply.putObject("Codes");
        worker.commitSync().forEach((partition, error) -> codes.put(
            String.valueOf(partition.partition()), error.map(Errors::forException).orElse(Errors.NONE).code()));
        // A poll has to return a renewed record before it can be acknowledged again.
        if (verdicts.get(0).asInt() == AcknowledgeType.RENEW.id) {
            polled = worker.poll(Duration.ofSeconds(30));
        }
    }

    private void close() {
        if (producer != null) producer.close();
        if (consumer != null) consumer.close();
        if (worker != null) worker.close();
    }

    private void report(String kind, Collection<TopicPartition> partitions) {
        long now = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
        partitions.forEach(it -> reply.withArray("Changes").addObject()
            .put("Kind", kind).put("Partition", it.toString()).put("Micros", now));
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        report("assigned", partitions);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        report("revoked", partitions);
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        report("lost", partitions);
    }
}
