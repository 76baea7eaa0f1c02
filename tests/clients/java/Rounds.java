import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends a small and a large record to each topic, in rounds, with the producer's default settings.
 *
 * <p>{@code bootstrap= topics=a,b large_bytes= stop=FILE}: prints a line after each round, and ends after the first round at
 * whose end the file exists. A failed record ends the program with an error.
 */
public final class Rounds {
    public static void main(String[] args) throws Exception {
        Cli cli = new Cli(args);
        try (var producer = new KafkaProducer<>(cli.client(), new ByteArraySerializer(), new ByteArraySerializer())) {
            int rounds = 0;
            do {
                for (String topic : cli.get("topics").split(",")) {
                    for (int bytes : new int[] {100, cli.getInt("large_bytes", 0)}) {
                        producer.send(new ProducerRecord<>(topic, Cli.value("hex", bytes, System.nanoTime()))).get();
                    }
                }
                Cli.line("rounds", ++rounds);
                Thread.sleep(200);
            } while (!Files.exists(Path.of(cli.get("stop"))));
        }
    }
}
