import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Sends records of given value sizes and says what became of each.
 *
 * <p>{@code bootstrap= topic= values=100,1000,100 [content=random|a] [partition=0] [spread=1] [together=true] [then=100]}:
 * together sends all before it waits, with a linger (ended by a flush) and a batch size that put them into one
 * batch; otherwise each is waited for. One line a record; then one with the producer's splits of batches. {@code then} sends more records
 * with the same producer afterwards, each waited for: whether it still works. {@code keys=} and {@code headers=} list the
 * sizes of each record's key, and of the value of its header {@code h}. With {@code file=}, each value is the start of that file.
 * With {@code p.transactional.id=}, the values are one transaction, and a further line says whether it was committed.
 */
public final class SendSizes {
    public static void main(String[] args) throws Exception {
        Cli cli = new Cli(args);
        boolean together = Boolean.parseBoolean(cli.get("together", "false"));
        String[] sizes = cli.get("values").split(",");
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        List<String> lines = new ArrayList<>();
        Object[] defaults = together
            ? new Object[] {"linger.ms", 20_000, "batch.size", 1 << 20, "max.request.size", 16 << 20, "delivery.timeout.ms", 60000}
            : new Object[] {"linger.ms", 0, "delivery.timeout.ms", 60000};
        long start = System.nanoTime();
        try (KafkaProducer<byte[], byte[]> producer =
                new KafkaProducer<>(cli.client(defaults), new ByteArraySerializer(), new ByteArraySerializer())) {
            // Metadata first: the linger of a batch begins when its first record is appended.
            producer.partitionsFor(cli.get("topic"));
            boolean isTransactional = !cli.get("p.transactional.id", "").isEmpty();
            if (isTransactional) {
                producer.initTransactions();
                producer.beginTransaction();
            }
            for (int i = 0; i < sizes.length; i++) {
                byte[] value = cli.get("file", "").isEmpty()
                    ? Cli.value(cli.get("content", "random"), Integer.parseInt(sizes[i]), i)
                    : Arrays.copyOf(Files.readAllBytes(Path.of(cli.get("file"))), Integer.parseInt(sizes[i]));
                var record = new ProducerRecord<>(cli.get("topic"), cli.getInt("partition", 0) + i % cli.getInt("spread", 1), part(cli, "keys", i), value);
                byte[] header = part(cli, "headers", i);
                if (header != null) {
                    record.headers().add("h", header);
                }
                long began = System.nanoTime();
                Future<RecordMetadata> future = producer.send(record);
                // The client's own refusal has a class of its own. Being done tells nothing: a response may be here already.
                boolean local = future.getClass().getSimpleName().equals("FutureFailure");
                if (together) {
                    sent.add(future);
                } else {
                    report(i, sizes[i], future, local, began);
                }
            }
            if (together) {
                producer.flush();
                for (int i = 0; i < sizes.length; i++) {
                    report(i, sizes[i], sent.get(i), false, start);
                }
            }
            if (isTransactional) {
                commit(producer);
            }
            double splits = producer.metrics().values().stream()
                .filter(metric -> metric.metricName().name().equals("batch-split-total"))
                .filter(metric -> metric.metricName().group().equals("producer-metrics"))
                .mapToDouble(metric -> (Double) metric.metricValue()).sum();
            Cli.line("splits", splits, "seconds", (System.nanoTime() - start) / 1e9);
            String[] later = cli.get("then", "").isEmpty() ? new String[0] : cli.get("then").split(",");
            for (int i = 0; i < later.length; i++) {
                byte[] value = Cli.value(cli.get("content", "random"), Integer.parseInt(later[i]), sizes.length + i);
                long began = System.nanoTime();
                Future<RecordMetadata> future =
                    producer.send(new ProducerRecord<>(cli.get("topic"), cli.getInt("partition", 0), null, value));
                producer.flush();
                report(sizes.length + i, later[i], future, false, began);
            }
        }
    }

    private static void commit(KafkaProducer<?, ?> producer) {
        try {
            producer.commitTransaction();
            Cli.line("transaction", "commit", "ok", true);
        } catch (KafkaException e) {
            Cli.line(Cli.failure(e, "transaction", "commit"));
        }
    }

    /** Returns as many bytes as an argument lists for this record, or null if the argument is absent. */
    private static byte[] part(Cli cli, String argument, int index) {
        String sizes = cli.get(argument, "");
        return sizes.isEmpty() ? null : Cli.value("a", Integer.parseInt(sizes.split(",")[index]), index);
    }

    private static void report(int index, String bytes, Future<RecordMetadata> future, boolean local, long began)
            throws InterruptedException {
        try {
            RecordMetadata metadata = future.get();
            Cli.line("record", index, "value_bytes", Integer.parseInt(bytes), "ok", true, "offset",
                metadata.hasOffset() ? metadata.offset() : -1, "ms", (System.nanoTime() - began) / 1e6);
        } catch (java.util.concurrent.ExecutionException e) {
            Cli.line(Cli.failure(e, "record", index, "value_bytes", Integer.parseInt(bytes), "local", local));
        }
    }
}
