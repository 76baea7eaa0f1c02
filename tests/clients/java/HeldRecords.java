import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends small and large records to partition 0, and reports how long the producer held the large ones (KAFKA-21068).
 *
 * <p>{@code bootstrap= topic= steps= [separate=false] [age_ms=0]}. The comma-separated steps are {@code large} (a record of 1 MiB),
 * {@code small:COUNT} (records of 100 bytes), {@code pause:MS}, {@code flush} and {@code await}, which waits for all earlier records.
 * With {@code separate}, the large records use a second producer with {@code linger.ms=0}. {@code age_ms} backdates every timestamp.
 *
 * <p>Each large record prints the time from its timestamp to its acknowledgement. The last line has {@code record-queue-time-max} of
 * their producer.
 */
public final class HeldRecords {
    private HeldRecords() { }

    public static void main(String[] args) throws Exception {
        Cli cli = new Cli(args);
        Properties settings = cli.client("max.request.size", 2 << 20);
        Properties prompt = (Properties) settings.clone();
        prompt.put("linger.ms", "0");
        byte[] value = Cli.value("random", 1 << 20, 0);
        List<Future<RecordMetadata>> all = new ArrayList<>();
        List<Future<RecordMetadata>> large = new ArrayList<>();
        try (KafkaProducer<byte[], byte[]> main = producer(settings);
             KafkaProducer<byte[], byte[]> second = Boolean.parseBoolean(cli.get("separate", "false")) ? producer(prompt) : null) {
            KafkaProducer<byte[], byte[]> ofLarge = second == null ? main : second;
            for (String step : cli.get("steps").split(",")) {
                String[] words = step.split(":");
                switch (words[0]) {
                    case "large" -> {
                        Future<RecordMetadata> sent = ofLarge.send(record(cli, value), HeldRecords::report);
                        large.add(sent);
                        all.add(sent);
                    }
                    case "small" -> {
                        for (int i = 0; i < Integer.parseInt(words[1]); i++) {
                            all.add(main.send(record(cli, new byte[100])));
                        }
                    }
                    case "pause" -> Thread.sleep(Long.parseLong(words[1]));
                    case "flush" -> main.flush();
                    case "await" -> await(all);
                    default -> throw new IllegalArgumentException("unknown step: " + step);
                }
            }
            await(large);
            Object queueMs = ofLarge.metrics().entrySet().stream()
                .filter(metric -> metric.getKey().name().equals("record-queue-time-max"))
                .findFirst().orElseThrow().getValue().metricValue();
            main.flush();
            await(all);
            Cli.line("queue_ms", queueMs, "acknowledged", all.size());
        }
    }

    private static KafkaProducer<byte[], byte[]> producer(Properties settings) {
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    private static ProducerRecord<byte[], byte[]> record(Cli cli, byte[] value) {
        int ageMs = cli.getInt("age_ms", 0);
        Long timestamp = ageMs == 0 ? null : System.currentTimeMillis() - ageMs;
        return new ProducerRecord<>(cli.get("topic"), 0, timestamp, null, value);
    }

    private static void report(RecordMetadata stored, Exception failure) {
        if (failure == null) {
            Cli.line("ms", System.currentTimeMillis() - stored.timestamp());
        }
    }

    private static void await(List<Future<RecordMetadata>> futures) throws InterruptedException, ExecutionException {
        for (Future<RecordMetadata> future : futures) {
            future.get();
        }
    }
}
