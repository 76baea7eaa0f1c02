import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The scenes of {@code make demo}, with the rules of scripts/demo.sh. It fails if an outcome differs from its description.
 *
 * <p>{@code bootstrap= broker= columns=}
 */
public final class Demo {
    private final Cli cli;
    private final String sizegate;
    private final String broker;

    private Demo(Cli cli) {
        this.cli = cli;
        sizegate = cli.get("bootstrap");
        broker = cli.get("broker");
    }

    public static void main(String[] args) throws Exception {
        Locale.setDefault(Locale.ROOT);
        new Demo(new Cli(args)).run();
    }

    private void run() throws Exception {
        try (Admin admin = Admin.create(cli.client())) {
            var names = List.of("orders", "payments", "payments-dlt", "logs", "logs.oversized", "scans", "scans.claim.missing");
            admin.createTopics(names.stream().map(name -> new NewTopic(name, 1, (short) 1)).toList()).all().get();
        }

        title("1. A refusal says what to change. The topic orders allows 64 KiB per record.");
        expect(false, "100,000 bytes", sizegate, record("orders", 100_000), "none");

        title("2. Compression does not hide a large record.");
        expect(true, "2,000,000 bytes in zstd, directly to the broker, which allows 1 MiB", broker, record("orders", 2_000_000), "zstd");
        show(String.format("The broker measured only %,d bytes.", storedBytes("orders")));
        expect(false, "The same through sizegate", sizegate, record("orders", 2_000_000), "zstd");

        title("3. A record is accepted only if its dead letter will fit. Both topics allow 1 MiB.");
        expect(false, "1,000,000 bytes to payments", sizegate, record("payments", 1_000_000), "none");
        expect(true, "950,000 bytes to payments", sizegate, record("payments", 950_000), "none");
        var deadLetter = record("payments-dlt", 950_000);
        deadLetter.headers().add("stacktrace", new byte[60_000]);
        expect(true, "Its dead letter, with a stack trace of 60,000 bytes", sizegate, deadLetter, "none");

        title("4. An oversized log line is diverted to a side topic, and a placeholder takes its position.");
        expect(true, "300,000 bytes to logs", sizegate, record("logs", 300_000), "none");
        show("logs holds: " + new String(read(broker, "logs"), StandardCharsets.UTF_8));
        show(String.format("logs.oversized holds %,d bytes, which `sizegate divert redrive` can send back.", read(broker, "logs.oversized").length));

        title("5. A large value is offloaded to an object store. The topic scans allows 1 MiB.");
        var scan = record("scans", 5_000_000);
        expect(true, "5,000,000 bytes to scans", sizegate, scan, "none");
        show(String.format("Kafka holds a ticket of %,d bytes.", read(broker, "scans").length));
        check(Arrays.equals(read(sizegate, "scans"), scan.value()), "the consumer received another value");
        show("A consumer that connects through sizegate receives all 5,000,000 bytes.");
    }

    private static ProducerRecord<byte[], byte[]> record(String topic, int bytes) {
        return new ProducerRecord<>(topic, Cli.value("a", bytes, 1));
    }

    /** Sends a record, and prints the result. */
    private void expect(boolean isAccepted, String what, String bootstrap, ProducerRecord<byte[], byte[]> record, String codec)
            throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "compression.type", codec, "max.request.size", 10_000_000);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.send(record).get();
            check(isAccepted, what + " was accepted");
            show(what + ": accepted.");
        } catch (ExecutionException failure) {
            String message = failure.getCause().getMessage();
            check(!isAccepted && message.startsWith("sizegate refused"), what + " failed: " + message);
            show(what + ": refused.");
            // The bracketed fields repeat the sentence for programs.
            wrap("     | ", message.substring(0, message.lastIndexOf(" [gate=")));
        }
    }

    /** Returns the size of a topic's log at the broker. */
    private long storedBytes(String topic) throws ExecutionException, InterruptedException {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            int id = admin.describeCluster().nodes().get().iterator().next().id();
            var directory = admin.describeLogDirs(List.of(id)).allDescriptions().get().get(id).values().iterator().next();
            return directory.replicaInfos().get(new TopicPartition(topic, 0)).size();
        }
    }

    /** Returns the value of a topic's first record. */
    private static byte[] read(String bootstrap, String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            var records = consumer.poll(Duration.ofSeconds(60));
            check(!records.isEmpty(), topic + " is empty");
            return records.iterator().next().value();
        }
    }

    private static void check(boolean isTrue, String failure) {
        if (!isTrue) {
            throw new IllegalStateException(failure);
        }
    }

    private void title(String text) {
        System.out.println();
        wrap("", text);
    }

    private void show(String text) {
        wrap("   ", text);
    }

    private void wrap(String indent, String text) {
        List<String> line = new ArrayList<>();
        for (String word : text.split(" ")) {
            if (!line.isEmpty() && indent.length() + String.join(" ", line).length() + 1 + word.length() > cli.getInt("columns", 100)) {
                System.out.println(indent + String.join(" ", line));
                line.clear();
            }
            line.add(word);
        }
        System.out.println(indent + String.join(" ", line));
    }
}
