import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Sends up to 200 records a second with the producer's default settings, until a file exists.
 *
 * <p>Arguments: {@code BOOTSTRAP TOPIC STOP_FILE}. scripts/release/kubernetes/count.py describes the output.
 */
public final class Steady {
    public static void main(String[] args) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0]);
        String value = "x".repeat(1000);
        int sent = 0;
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            while (!Files.exists(Path.of(args[2]))) {
                String key = String.valueOf(sent++);
                long start = System.nanoTime();
                producer.send(new ProducerRecord<>(args[1], key, value), (metadata, failure) -> {
                    long millis = (System.nanoTime() - start) / 1_000_000;
                    System.out.println(failure == null ? "acknowledged " + key + " " + millis : "failed " + key + " " + failure);
                });
                Thread.sleep(5);
            }
        }
        System.out.println("sent " + sent);
    }
}
