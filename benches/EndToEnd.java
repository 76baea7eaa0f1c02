// Measures a Java producer and consumer over three routes to one broker. benches/end-to-end.sh starts it.
//
// Arguments: CERTIFICATE ROUNDS SECONDS DIRECT_PORT HAPROXY_PORT HAPROXY_PID SIZEGATE_PORT SIZEGATE_PID

import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.ToDoubleFunction;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import net.jpountz.lz4.LZ4Factory;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class EndToEnd {
    private static final String TOPIC = "orders";
    private static final int PARTITIONS = 4;
    private static final int VALUE_BYTES = 1000;
    /** The records per second at which latency is measured. At full speed, it would measure the producer's buffer. */
    private static final int PACED_RATE = 10_000;
    private static final int LZ4_BLOCK_BYTES = 64 << 10;
    private static final long TIMEOUT_NANOS = 60_000_000_000L;
    private static final byte[][] VALUES = values();

    /** A way to the broker. The direct route has no process id. */
    private record Route(String name, String port, String pid) {}

    /** One period of load. CPU time is per GB of values, each of which is produced once and consumed once. */
    private record Load(double megabytesPerSecond, double cpuSecondsPerGb, double p50Millis, double p99Millis) {}

    private record Round(Load full, Load paced) {}

    public static void main(String[] args) throws Exception {
        int rounds = Integer.parseInt(args[1]);
        long nanos = (long) (Double.parseDouble(args[2]) * 1e9);
        List<Route> routes = List.of(
            new Route("Direct", args[3], null), new Route("HAProxy", args[4], args[5]), new Route("sizegate", args[6], args[7]));
        try (Admin admin = Admin.create(settings(args[0], routes.get(0)))) {
            admin.createTopics(List.of(new NewTopic(TOPIC, PARTITIONS, (short) 1))).all().get();
        }
        List<Clients> clients = routes.stream().map(route -> new Clients(args[0], route)).toList();
        for (Clients each : clients) {
            each.load(2 * nanos, 0);
        }
        Round[][] results = new Round[routes.size()][rounds];
        double[] decode = new double[rounds];
        for (int round = 0; round < rounds; round++) {
            for (int turn = 0; turn < routes.size(); turn++) {
                int at = (turn + round) % routes.size();
                results[at][round] = new Round(clients.get(at).load(nanos, 0), clients.get(at).load(nanos, PACED_RATE));
            }
            decode[round] = decodeSecondsPerGb();
        }
        clients.forEach(Clients::close);
        print(routes, results, decode);
    }

    private static void print(List<Route> routes, Round[][] results, double[] decode) {
        System.out.printf(Locale.ROOT, "Java producer and consumer, TLS on both sides, lz4; latency at %,d records/s:%n%n", PACED_RATE);
        System.out.println("| Route | MB/s of values | End-to-end p50, ms | p99, ms | Proxy CPU s/GB of values |");
        System.out.println("|---|---|---|---|---|");
        for (int at = 0; at < routes.size(); at++) {
            Round[] rounds = results[at];
            double cpu = median(rounds, round -> round.full.cpuSecondsPerGb);
            System.out.printf(Locale.ROOT, "| %s | %.0f | %.1f | %.1f | %s |%n", routes.get(at).name,
                median(rounds, round -> round.full.megabytesPerSecond), median(rounds, round -> round.paced.p50Millis),
                median(rounds, round -> round.paced.p99Millis), at == 0 ? "none" : String.format(Locale.ROOT, "%.2f", cpu));
        }
        double[] ratios = new double[decode.length];
        Arrays.setAll(ratios, n -> results[2][n].full.cpuSecondsPerGb / (results[1][n].full.cpuSecondsPerGb + decode[n]));
        System.out.printf(Locale.ROOT, "%nOne decode: %.2f CPU s/GB. sizegate / (HAProxy + one decode): %.2f%n", median(decode), median(ratios));
    }

    /** A producer and a consumer on one route, with default settings except for TLS and compression. */
    private static final class Clients {
        private final Route route;
        private final KafkaProducer<byte[], byte[]> producer;
        private final KafkaConsumer<byte[], byte[]> consumer;

        Clients(String certificate, Route route) {
            this.route = route;
            Map<String, Object> settings = settings(certificate, route);
            consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            consumer.assign(IntStream.range(0, PARTITIONS).mapToObj(n -> new TopicPartition(TOPIC, n)).toList());
            settings.put("compression.type", "lz4");
            producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        }

        /** Produces for this long at {@code rate} records per second, or at full speed if it is 0, and consumes everything. */
        Load load(long nanos, int rate) throws Exception {
            consumer.seekToEnd(List.of());
            consumer.assignment().forEach(consumer::position);
            // This completes a Fetch that is left from the previous period.
            consumer.poll(Duration.ofMillis(100));
            AtomicLong total = new AtomicLong(Long.MAX_VALUE);
            FutureTask<long[]> consuming = new FutureTask<>(() -> consume(total, nanos + TIMEOUT_NANOS));
            double cpuBefore = cpuSeconds(route);
            long start = System.nanoTime();
            Thread thread = new Thread(consuming);
            thread.setDaemon(true);
            thread.start();
            total.set(produce(start, nanos, rate));
            long[] latencies = consuming.get();
            double seconds = (System.nanoTime() - start) / 1e9;
            double cpu = cpuSeconds(route) - cpuBefore;
            double bytes = (double) total.get() * VALUE_BYTES;
            Arrays.sort(latencies);
            return new Load(bytes / 1e6 / seconds, cpu / (bytes / 1e9), latencies[latencies.length / 2] / 1e6,
                latencies[(int) (latencies.length * 0.99)] / 1e6);
        }

        /** Returns the number of records. Each key is the time at which its record was due. */
        private long produce(long start, long nanos, int rate) throws Exception {
            AtomicReference<Exception> failure = new AtomicReference<>();
            long sent = 0;
            for (long now = start; now - start < nanos; now = System.nanoTime()) {
                long due = rate == 0 ? now : start + sent * 1_000_000_000L / rate;
                if (due > now) {
                    LockSupport.parkNanos(due - now);
                    continue;
                }
                byte[] key = Long.toString(due).getBytes(StandardCharsets.US_ASCII);
                byte[] value = VALUES[(int) (sent++ % VALUES.length)];
                producer.send(new ProducerRecord<>(TOPIC, key, value), (metadata, error) -> failure.compareAndSet(null, error));
            }
            producer.flush();
            if (failure.get() != null) {
                throw failure.get();
            }
            return sent;
        }

        /** Returns the latency of every record. */
        private long[] consume(AtomicLong total, long timeoutNanos) {
            LongStream.Builder latencies = LongStream.builder();
            long start = System.nanoTime();
            for (long received = 0; received < total.get(); ) {
                if (System.nanoTime() - start > timeoutNanos) {
                    throw new IllegalStateException(route.name + ": received " + received + " of " + total + " records");
                }
                for (var record : consumer.poll(Duration.ofMillis(10))) {
                    latencies.add(System.nanoTime() - Long.parseLong(new String(record.key(), StandardCharsets.US_ASCII)));
                    received++;
                }
            }
            return latencies.build().toArray();
        }

        void close() {
            producer.close();
            consumer.close();
        }
    }

    private static Map<String, Object> settings(String certificate, Route route) {
        return new HashMap<>(Map.of(
            "bootstrap.servers", "127.0.0.1:" + route.port,
            "security.protocol", "SSL",
            "ssl.truststore.type", "PEM",
            "ssl.truststore.location", certificate,
            "ssl.cipher.suites", "TLS_AES_128_GCM_SHA256"));
    }

    /** Returns the user and system time of the route's proxy: fields 14 and 15 of proc(5), in ticks of 10 ms. */
    private static double cpuSeconds(Route route) throws IOException {
        if (route.pid == null) {
            return 0;
        }
        String stat = Files.readString(Path.of("/proc", route.pid, "stat"));
        String[] fields = stat.substring(stat.lastIndexOf(')') + 2).split(" ");
        return (Long.parseLong(fields[11]) + Long.parseLong(fields[12])) / 100.0;
    }

    /** Returns the cost of one pass of liblz4 over the values, in blocks of the producer's size. */
    private static double decodeSecondsPerGb() {
        LZ4Factory lz4 = LZ4Factory.nativeInstance();
        List<byte[]> blocks = new ArrayList<>();
        int perBlock = LZ4_BLOCK_BYTES / VALUE_BYTES;
        byte[] buffer = new byte[LZ4_BLOCK_BYTES];
        for (int first = 0; first + perBlock <= VALUES.length; first += perBlock) {
            for (int n = 0; n < perBlock; n++) {
                System.arraycopy(VALUES[first + n], 0, buffer, n * VALUE_BYTES, VALUE_BYTES);
            }
            blocks.add(lz4.fastCompressor().compress(buffer, 0, perBlock * VALUE_BYTES));
        }
        long before = ManagementFactory.getThreadMXBean().getCurrentThreadCpuTime();
        long bytes = 0;
        while (bytes < 300_000_000) {
            for (byte[] block : blocks) {
                bytes += lz4.safeDecompressor().decompress(block, buffer);
            }
        }
        return (double) (ManagementFactory.getThreadMXBean().getCurrentThreadCpuTime() - before) / bytes;
    }

    /** Returns JSON values like those of the loopback benchmarks. */
    private static byte[][] values() {
        Random random = new Random(1);
        byte[][] values = new byte[4096][];
        Arrays.setAll(values, n -> {
            StringBuilder text = new StringBuilder();
            while (text.length() < VALUE_BYTES) {
                text.append("{\"id\":").append(random.nextInt(1_000_000))
                    .append(",\"kind\":\"order_placed\",\"currency\":\"EUR\",\"amount_cents\":").append(random.nextInt(100_000))
                    .append(",\"note\":\"thank you\"}\n");
            }
            return text.substring(0, VALUE_BYTES).getBytes(StandardCharsets.US_ASCII);
        });
        return values;
    }

    private static double median(Round[] rounds, ToDoubleFunction<Round> value) {
        return median(Arrays.stream(rounds).mapToDouble(value).toArray());
    }

    private static double median(double[] values) {
        double[] sorted = values.clone();
        Arrays.sort(sorted);
        return (sorted[(sorted.length - 1) / 2] + sorted[sorted.length / 2]) / 2;
    }
}
