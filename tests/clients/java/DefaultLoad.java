import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends small records with the producer's default settings and prints how many failed.
 *
 * <p>{@code bootstrap= topic= records= bytes=}
 */
public final class DefaultLoad {
    public static void main(String[] args) {
        Cli cli = new Cli(args);
        AtomicInteger failed = new AtomicInteger();
        Map<String, Object> settings = Map.of("bootstrap.servers", cli.get("bootstrap"));
        byte[] value = Cli.value("random", cli.getInt("bytes", 500), 1);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int i = 0; i < cli.getInt("records", 1); i++) {
                producer.send(new ProducerRecord<>(cli.get("topic"), value), (metadata, failure) -> {
                    if (failure != null) {
                        failed.incrementAndGet();
                    }
                });
            }
        }
        Cli.line("failed", failed.get());
    }
}
