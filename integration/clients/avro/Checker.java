import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** Prints Avro's verdict for each line of a file: a reader's schema, a tab, and a writer's. */
public class Checker {
    public static void main(String[] arguments) throws Exception {
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            String[] pair = line.split("\t");
            Schema reader = new Schema.Parser().setValidateDefaults(false).parse(pair[0]);
            Schema writer = new Schema.Parser().setValidateDefaults(false).parse(pair[1]);
            var result = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer);
            System.out.println(result.getType());
        }
    }
}
