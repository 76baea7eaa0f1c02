import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends small records with the producer's default settings and prints how many failed, and how many were
 * unanswered when {@code flush()} returned.
 *
 * <p>{@code bootstrap= topic= records= bytes= [large=INDEX,INDEX large_bytes=] [content=]}. Each value starts with its index
 * in eight digits.
 */
public final class DefaultLoad {
    public static void main(String[] args) {
        Cli cli = new Cli(args);
        AtomicInteger failed = new AtomicInteger();
        AtomicInteger unanswered = new AtomicInteger(cli.getInt("records", 1));
        int unansweredAtFlush;
        List<String> large = List.of(cli.get("large", "").split(","));
        try (var producer = new KafkaProducer<>(cli.client(), new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int i = 0; i < cli.getInt("records", 1); i++) {
                int bytes = cli.getInt(large.contains(String.valueOf(i)) ? "large_bytes" : "bytes", 500);
                byte[] value = Cli.value(cli.get("content", "random"), bytes, 1);
                System.arraycopy(String.valueOf(100_000_000 + i).getBytes(StandardCharsets.US_ASCII), 1, value, 0, 8);
                producer.send(new ProducerRecord<>(cli.get("topic"), value), (metadata, failure) -> {
                    if (failure != null) {
                        failed.incrementAndGet();
                    }
                    unanswered.decrementAndGet();
                });
            }
            producer.flush();
            unansweredAtFlush = unanswered.get();
        }
        Cli.line("failed", failed.get(), "unanswered_at_flush", unansweredAtFlush);
    }
}
