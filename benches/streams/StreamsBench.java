import java.time.Duration;
import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.kstream.WindowedSerdes;

/** The topologies of the example streams_bench. Arguments: BOOTSTRAP WORKLOAD STATE_DIR STORES. */
public class StreamsBench {
    public static void main(String[] args) {
        var config = new Properties();
        config.put("application.id", "bench");
        config.put("bootstrap.servers", args[0]);
        config.put("state.dir", args[2]);
        config.put("dsl.store.suppliers.class",
            "org.apache.kafka.streams.state.BuiltInDslStoreSuppliers$" + args[3] + "DslStoreSuppliers");
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        // The batch size that Ottla's tasks use.
        config.put("producer.batch.size", 256 << 10);

        var builder = new StreamsBuilder();
        KStream<String, String> input = builder.stream("input");
        switch (args[1]) {
            case "word-count" -> input.flatMapValues(line -> Arrays.asList(line.split(" ")))
                .groupBy((key, word) -> word).count().toStream().to("output");
            case "window" -> input.groupByKey()
                .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofSeconds(10), Duration.ofSeconds(1)))
                .aggregate(() -> 0L, (key, value, sum) -> sum + value.length(),
                    Materialized.with(Serdes.String(), Serdes.Long()))
                .toStream()
                .to("output", Produced.with(WindowedSerdes.timeWindowedSerdeFrom(String.class, 10_000), Serdes.Long()));
            default -> input.join(builder.<String, String>table("table"), (a, b) -> a + b).to("output");
        }
        new KafkaStreams(builder.build(), config).start();
    }
}
