import java.io.FileOutputStream;
import java.io.IOException;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** A consumer that saves the values of a topic to a file, up to the value "last". {@code bootstrap= topic= values=FILE}. */
public final class CompatibilityValues {
    private static final byte[] LAST = "last".getBytes();

    public static void main(String[] args) throws Exception {
        Cli cli = new Cli(args);
        var values = new LinkedBlockingQueue<byte[]>();
        try (var consumer = new KafkaConsumer<>(cli.client(), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partitions = List.of(new TopicPartition(cli.get("topic"), 0));
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(30);
            while (values.stream().noneMatch(value -> Arrays.equals(value, LAST)) && System.nanoTime() < end) {
                consumer.poll(Duration.ofMillis(500)).forEach(record -> values.add(record.value()));
            }
        }
        save(values, cli.get("values"));
    }

    /** Writes each value and a newline, until "last" arrives or nothing does for 30 seconds. */
    static void save(BlockingQueue<byte[]> values, String file) throws IOException, InterruptedException {
        try (var out = new FileOutputStream(file)) {
            byte[] value = null;
            while (!Arrays.equals(value, LAST) && (value = values.poll(30, TimeUnit.SECONDS)) != null) {
                out.write(value);
                out.write('\n');
            }
        }
    }
}
