import java.security.MessageDigest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.errors.InvalidStateStoreException;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Repartitioned;
import org.apache.kafka.streams.processor.StateRestoreListener;
import org.apache.kafka.streams.state.QueryableStoreTypes;
import org.apache.kafka.streams.state.ReadOnlyKeyValueStore;

/**
 * Merges the parts of documents exactly once, with a repartition topic and a RocksDB state store.
 *
 * <p>An input key is {@code DOCUMENT/PART}. A document is the XOR of its parts, so a part that is lost, repeated or
 * altered changes the result. Every input record yields one output record.
 *
 * <p>{@code bootstrap= application= input= output= state= outputs= [p.NAME=]}. The program runs until {@code output} has
 * {@code outputs} committed records. It prints one line: {@code outputs} ("KEY SHA256" for each record), {@code store}
 * (the SHA-256 for each key) and {@code restored} (the number of changelog records that it restored). If the
 * application fails, the line has {@code failure} instead, and the exit code is 1.
 */
public final class StreamsMerge {
    private static final String STORE = "documents";
    private static final Duration TIMEOUT = Duration.ofSeconds(200);

    public static void main(String[] args) throws Exception {
        Cli cli = new Cli(args);
        var properties = cli.client("application.id", cli.get("application"), "processing.guarantee", "exactly_once_v2",
            "state.dir", cli.get("state"), "statestore.cache.max.bytes", 0, "replication.factor", 1,
            // A transaction must outlast a stall of the test machine.
            "producer.transaction.timeout.ms", 120_000);
        AtomicReference<Throwable> failure = new AtomicReference<>();
        RestoreCounter restored = new RestoreCounter();
        List<String> outputs = new ArrayList<>();
        Map<String, String> store = null;
        long deadline = System.nanoTime() + TIMEOUT.toNanos();

        try (KafkaStreams streams = new KafkaStreams(topology(cli), properties);
                KafkaConsumer<String, byte[]> consumer = new KafkaConsumer<>(
                    Map.of("bootstrap.servers", cli.get("bootstrap"), "isolation.level", "read_committed"),
                    new StringDeserializer(), new ByteArrayDeserializer())) {
            streams.setUncaughtExceptionHandler(thrown -> {
                failure.compareAndSet(null, thrown);
                return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
            });
            streams.setGlobalStateRestoreListener(restored);
            streams.start();
            TopicPartition output = new TopicPartition(cli.get("output"), 0);
            consumer.assign(List.of(output));
            consumer.seek(output, 0);
            while (store == null && failure.get() == null && System.nanoTime() < deadline) {
                for (ConsumerRecord<String, byte[]> record : consumer.poll(Duration.ofMillis(200))) {
                    outputs.add(record.key() + " " + sha256(record.value()));
                }
                if (outputs.size() >= cli.getInt("outputs", 0) && streams.state() == KafkaStreams.State.RUNNING) {
                    store = readStore(streams);
                }
            }
            // Otherwise the next instance would wait for this one's session to expire.
            streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
        }
        if (store == null) {
            Cli.line("failure", failure.get() == null ? "timed out with " + outputs : causes(failure.get()));
            System.exit(1);
        }
        Cli.line("outputs", outputs, "store", store, "restored", restored.records.get());
    }

    private static Topology topology(Cli cli) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(cli.get("input"), Consumed.with(Serdes.String(), Serdes.ByteArray()))
            .selectKey((key, part) -> key.substring(0, key.indexOf('/')))
            .repartition(Repartitioned.with(Serdes.String(), Serdes.ByteArray()).withName("parts"))
            .groupByKey()
            .reduce(StreamsMerge::xor, Materialized.as(STORE))
            .toStream()
            .to(cli.get("output"));
        return builder.build();
    }

    private static byte[] xor(byte[] document, byte[] part) {
        byte[] merged = document.clone();
        for (int i = 0; i < merged.length; i++) {
            merged[i] ^= part[i];
        }
        return merged;
    }

    /** Returns the digest of each stored document, or null during a rebalance. */
    private static Map<String, String> readStore(KafkaStreams streams) throws Exception {
        try {
            ReadOnlyKeyValueStore<String, byte[]> store =
                streams.store(StoreQueryParameters.fromNameAndType(STORE, QueryableStoreTypes.keyValueStore()));
            Map<String, String> digests = new TreeMap<>();
            try (var all = store.all()) {
                while (all.hasNext()) {
                    var entry = all.next();
                    digests.put(entry.key, sha256(entry.value));
                }
            }
            return digests;
        } catch (InvalidStateStoreException rebalancing) {
            return null;
        }
    }

    private static String sha256(byte[] value) throws Exception {
        return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(value));
    }

    private static String causes(Throwable thrown) {
        return thrown + (thrown.getCause() == null ? "" : "\ncaused by " + causes(thrown.getCause()));
    }

    private static final class RestoreCounter implements StateRestoreListener {
        final AtomicLong records = new AtomicLong();

        @Override
        public void onRestoreStart(TopicPartition partition, String store, long start, long end) {}

        @Override
        public void onBatchRestored(TopicPartition partition, String store, long end, long count) {
            records.addAndGet(count);
        }

        @Override
        public void onRestoreEnd(TopicPartition partition, String store, long total) {}
    }
}
