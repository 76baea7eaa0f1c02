import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends bursts of records, and waits for each burst. Fails if a record is not delivered.
 *
 * <p>{@code bootstrap= codec= file= bursts=TOPIC:SIZE,SIZE/TOPIC:SIZE}: the values are consecutive parts of the file.
 */
public final class Workload {
    public static void main(String[] args) throws Exception {
        Cli cli = new Cli(args);
        byte[] data = Files.readAllBytes(Path.of(cli.get("file")));
        var properties = cli.client("compression.type", cli.get("codec"), "max.request.size", 16 << 20);
        try (var producer = new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer())) {
            int start = 0;
            for (String burst : cli.get("bursts").split("/")) {
                String[] parts = burst.split(":");
                List<Future<?>> sent = new ArrayList<>();
                for (String size : parts[1].split(",")) {
                    int end = start + Integer.parseInt(size);
                    sent.add(producer.send(new ProducerRecord<>(parts[0], Arrays.copyOfRange(data, start, end))));
                    start = end;
                }
                producer.flush();
                for (Future<?> result : sent) {
                    result.get();
                }
            }
        }
    }
}
