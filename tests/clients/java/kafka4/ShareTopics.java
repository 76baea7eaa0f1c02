import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.HashSet;
import java.util.HexFormat;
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
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Reads several topics from their start in a share group, until it is stopped or five minutes have passed.
 *
 * <p>{@code bootstrap= topics=a,b [group=] [msPerMegabyte=]}. The last is the time that it spends on a value.
 * Prints {@code topic}, {@code offset}, {@code deliveries}, {@code sha256},
 * {@code error} (the header {@code x-claim-error}) and the start of {@code value} for each record. Prints
 * {@code acknowledged} with the topic and {@code offset} for each acknowledgement that the broker accepts, and
 * {@code unauthorized} once for each topic that is refused.
 */
public final class ShareTopics {
    private static final int PRINTED_VALUE_BYTES = 40;

    public static void main(String[] args) throws Exception {
        Cli cli = new Cli(args);
        String group = cli.get("group", "share-" + UUID.randomUUID());
        try (Admin admin = Admin.create(cli.client())) {
            ConfigResource resource = new ConfigResource(ConfigResource.Type.GROUP, group);
            admin.incrementalAlterConfigs(Map.of(resource, List.of(new AlterConfigOp(
                new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET)))).all().get();
        }
        long msPerMegabyte = Long.parseLong(cli.get("msPerMegabyte", "0"));
        Set<String> refused = new HashSet<>();
        try (KafkaShareConsumer<byte[], byte[]> consumer = new KafkaShareConsumer<>(
                cli.client("group.id", group), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.setAcknowledgementCommitCallback((offsets, error) -> {
                if (error == null) {
                    offsets.forEach((partition, all) ->
                        all.forEach(offset -> Cli.line("acknowledged", partition.topic(), "offset", offset)));
                }
            });
            consumer.subscribe(List.of(cli.get("topics").split(",")));
            long end = System.nanoTime() + Duration.ofMinutes(5).toNanos();
            while (System.nanoTime() < end) {
                try {
                    for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofMillis(500))) {
                        print(record);
                        Thread.sleep(msPerMegabyte * record.value().length / 1_000_000);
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

    private static void print(ConsumerRecord<byte[], byte[]> record) throws Exception {
        byte[] value = record.value();
        String start = new String(value, 0, Math.min(value.length, PRINTED_VALUE_BYTES), StandardCharsets.ISO_8859_1);
        Header error = record.headers().lastHeader("x-claim-error");
        Cli.line(
            "topic", record.topic(),
            "offset", record.offset(),
            "deliveries", (int) record.deliveryCount().orElseThrow(),
            "sha256", HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(value)),
            "error", error == null ? "" : new String(error.value(), StandardCharsets.UTF_8),
            "value", start.replaceAll("[^ -~]", "?"));
    }
}
