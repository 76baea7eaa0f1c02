import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Follows partition 0 of each topic from its beginning, with one default consumer per topic, until it is stopped.
 *
 * <p>{@code bootstrap= topics=a,b:read_committed [pause_ms=0]}: a topic may name an isolation level. Prints a line for each
 * record, and then pauses.
 */
public final class Follow {
    public static void main(String[] args) {
        Cli cli = new Cli(args);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        for (String topic : cli.get("topics").split(",")) {
            new Thread(() -> follow(cli.client(), topic.split(":"), cli.getInt("pause_ms", 0))).start();
        }
    }

    private static void follow(Properties properties, String[] topic, int pauseMs) {
        if (topic.length > 1) {
            properties.put("isolation.level", topic[1]);
        }
        try (var consumer = new KafkaConsumer<>(properties, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partition = new TopicPartition(topic[0], 0);
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            long position = 0;
            while (true) {
                for (var record : consumer.poll(Duration.ofMillis(500))) {
                    Cli.line("topic", topic[0], "offset", record.offset(), "bytes", record.serializedValueSize());
                    Thread.sleep(pauseMs);
                }
                if (consumer.position(partition) != position) {
                    position = consumer.position(partition);
                    Cli.line("partition", partition.toString(), "position", position);
                }
            }
        } catch (InterruptedException stopped) {
            Thread.currentThread().interrupt();
        }
    }
}
