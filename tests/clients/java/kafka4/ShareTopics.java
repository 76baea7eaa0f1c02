import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Reads several topics from their start in a new share group, until it is stopped or five minutes have passed.
 *
 * <p>{@code bootstrap= topics=a,b}. Prints {@code topic} and {@code value} for each record, and {@code unauthorized}
 * once for each topic that is refused.
 */
public final class ShareTopics {
    public static void main(String[] args) throws Exception {
        Cli cli = new Cli(args);
        String group = "share-" + UUID.randomUUID();
        try (Admin admin = Admin.create(cli.client())) {
            ConfigResource resource = new ConfigResource(ConfigResource.Type.GROUP, group);
            admin.incrementalAlterConfigs(Map.of(resource, List.of(new AlterConfigOp(
                new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET)))).all().get();
        }
        Set<String> refused = new HashSet<>();
        try (KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(
                cli.client("group.id", group), new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(cli.get("topics").split(",")));
            long end = System.nanoTime() + Duration.ofMinutes(5).toNanos();
            while (System.nanoTime() < end) {
                try {
                    for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(500))) {
                        Cli.line("topic", record.topic(), "value", record.value());
                    }
                } catch (TopicAuthorizationException e) {
                    for (String topic : e.unauthorizedTopics()) {
                        if (refused.add(topic)) {
                            Cli.line("unauthorized", topic);
                        }
                    }
                    Thread.sleep(50);
                }
            }
        }
    }
}
