import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** A JUnit extension that gives each test a new broker. */
public final class Ottla implements BeforeEachCallback, AfterEachCallback {
    private final List<String> command = new ArrayList<>(List.of("ottla", "start", "--ephemeral"));
    private Process process;
    private String readyLine;

    /** Each setting has the form key=value. */
    public Ottla(String... settings) {
        for (String setting : settings) {
            command.add("--override=" + setting);
        }
    }

    /** The address for Kafka clients. */
    public String bootstrapServers() {
        return field("bootstrap_servers");
    }

    /** The URL of the schema registry, the console and the HTTP API. */
    public String httpUrl() {
        return field("http_url");
    }

    @Override
    public void beforeEach(ExtensionContext context) throws IOException {
        process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        readyLine = process.inputReader().readLine();
        if (readyLine == null) {
            throw new IOException("ottla did not start: see its message on stderr");
        }
    }

    @Override
    public void afterEach(ExtensionContext context) throws InterruptedException {
        if (process != null) {
            process.destroy();
            process.waitFor();
        }
    }

    /** Addresses contain no escapes, so reading them needs no JSON library. */
    private String field(String name) {
        var pattern = Pattern.compile('"' + name + "\":\"([^\"]*)");
        return pattern.matcher(readyLine).results().findFirst().orElseThrow().group(1);
    }
}
