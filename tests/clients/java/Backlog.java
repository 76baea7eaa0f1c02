import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends a backlog with the producer's default settings, and prints the line numbers of the records that failed.
 *
 * <p>{@code bootstrap= file= [p.KEY=]}. The file's format is described in tests/e2e/src/external/rehearsals/backlog.rs.
 */
public final class Backlog {
    public static void main(String[] args) throws IOException {
        Cli cli = new Cli(args);
        List<String> lines = Files.readAllLines(Path.of(cli.get("file")));
        List<Integer> failed = new CopyOnWriteArrayList<>();
        try (var producer = new KafkaProducer<>(cli.client(), new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int i = 0; i < lines.size(); i++) {
                if (lines.get(i).isEmpty()) {
                    producer.flush();
                    continue;
                }
                String[] fields = lines.get(i).split(" ");
                byte[] prefix = HexFormat.of().parseHex(fields[2]);
                byte[] text = fields[3].getBytes(StandardCharsets.US_ASCII);
                byte[] value = ByteBuffer.allocate(prefix.length + text.length).put(prefix).put(text).array();
                long timestamp = System.currentTimeMillis() - Long.parseLong(fields[1]);
                int index = i;
                producer.send(new ProducerRecord<>(fields[0], null, timestamp, null, value), (metadata, failure) -> {
                    if (failure != null) {
                        failed.add(index);
                    }
                });
            }
        }
        Cli.line("failed", failed);
    }
}
