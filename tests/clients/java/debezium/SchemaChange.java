import io.debezium.config.Configuration;
import io.debezium.relational.history.SchemaHistoryListener;
import io.debezium.storage.kafka.history.KafkaSchemaHistory;
import java.util.Map;

/**
 * Records one schema change in Debezium's own schema history, as a connector does.
 *
 * <p>{@code bootstrap= topic= bytes= [p.NAME=VALUE]}: NAME is a property of the connector's configuration.
 */
public final class SchemaChange {
    private SchemaChange() {}

    public static void main(String[] args) {
        Cli cli = new Cli(args);
        Configuration config = Configuration.from(cli.client(
                "schema.history.internal.kafka.bootstrap.servers", cli.get("bootstrap"),
                "schema.history.internal.kafka.topic", cli.get("topic"),
                "schema.history.internal.name", "inventory-schemahistory"));
        KafkaSchemaHistory history = new KafkaSchemaHistory();
        history.configure(config, null, SchemaHistoryListener.NOOP, true);
        history.start();
        try {
            String ddl = "x".repeat(cli.getInt("bytes", 100));
            history.record(Map.of("server", "inventory"), Map.of("position", 1), "inventory", ddl);
            Cli.line("ok", true);
        } catch (RuntimeException thrown) {
            Cli.line("ok", false, "text", String.valueOf(thrown.getMessage()));
        } finally {
            history.stop();
        }
    }
}
