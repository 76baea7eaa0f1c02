// Runs loads with Kafka's Java client and its default settings. measure.py starts it, and describes its commands.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.ObjIntConsumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class JavaDriver {
    private static final long SECOND_NANOS = 1_000_000_000L;
    private static final long TIMEOUT_NANOS = 120 * SECOND_NANOS;

    private final byte[] text;
    private final Map<Integer, byte[][]> values = new HashMap<>();
    private final Map<String, KafkaProducer<byte[], byte[]>> producers = new HashMap<>();
    private final Map<String, KafkaConsumer<byte[], byte[]>> followers = new HashMap<>();

    private record Load(String port, String topic, String codec, int recordBytes, int count, int rate) {}

    private JavaDriver(byte[] text) {
        this.text = text;
    }

    public static void main(String[] args) throws Exception {
        JavaDriver driver = new JavaDriver(Files.readAllBytes(Path.of(args[0])));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            Load load = new Load(words[1], words[2], words[3], Integer.parseInt(words[4]), Integer.parseInt(words[5]),
                Integer.parseInt(words[6]));
            System.out.println(switch (words[0]) {
                case "produce" -> Double.toString(driver.produce(load));
                case "consume" -> Double.toString(consume(load));
                case "pace" -> Arrays.deepToString(driver.pace(load));
                default -> throw new IllegalArgumentException(line);
            });
        }
    }

    private double produce(Load load) throws Exception {
        KafkaProducer<byte[], byte[]> producer = producer(load);
        byte[][] records = values(load.recordBytes);
        AtomicReference<Exception> failure = new AtomicReference<>();
        long start = System.nanoTime();
        for (int n = 0; n < load.count; n++) {
            producer.send(new ProducerRecord<>(load.topic, records[n % records.length]),
                (metadata, error) -> failure.compareAndSet(null, error));
        }
        flush(producer, failure);
        return rate(load, start);
    }

    private static double consume(Load load) {
        try (KafkaConsumer<byte[], byte[]> consumer = consumer(load)) {
            consumer.assignment().forEach(partition -> consumer.seek(partition, 0));
            long start = System.nanoTime();
            read(consumer, load, (record, n) -> {});
            return rate(load, start);
        }
    }

    private long[][] pace(Load load) throws Exception {
        KafkaProducer<byte[], byte[]> producer = producer(load);
        KafkaConsumer<byte[], byte[]> consumer = followers.computeIfAbsent(load.topic, topic -> consumer(load));
        byte[][] records = values(load.recordBytes);
        long[] acknowledged = new long[load.count];
        long[] consumed = new long[load.count];
        FutureTask<Void> reading = new FutureTask<>(
            () -> read(consumer, load, (record, n) -> consumed[n] = System.nanoTime() - ByteBuffer.wrap(record.key()).getLong()),
            null);
        Thread thread = new Thread(reading);
        thread.setDaemon(true);
        thread.start();
        AtomicReference<Exception> failure = new AtomicReference<>();
        long start = System.nanoTime();
        for (int n = 0; n < load.count; n++) {
            int index = n;
            long due = start + n * SECOND_NANOS / load.rate;
            while (System.nanoTime() < due) {
                LockSupport.parkNanos(due - System.nanoTime());
            }
            byte[] key = ByteBuffer.allocate(Long.BYTES).putLong(due).array();
            producer.send(new ProducerRecord<>(load.topic, key, records[n % records.length]), (metadata, error) -> {
                acknowledged[index] = System.nanoTime() - due;
                failure.compareAndSet(null, error);
            });
        }
        flush(producer, failure);
        reading.get();
        return new long[][] {acknowledged, consumed};
    }

    private static void read(KafkaConsumer<byte[], byte[]> consumer, Load load, ObjIntConsumer<ConsumerRecord<byte[], byte[]>> each) {
        long start = System.nanoTime();
        for (int received = 0; received < load.count; ) {
            if (System.nanoTime() - start > TIMEOUT_NANOS) {
                throw new IllegalStateException(load + ": received only " + received + " records");
            }
            for (ConsumerRecord<byte[], byte[]> record : consumer.poll(Duration.ofSeconds(1))) {
                each.accept(record, received++);
            }
        }
    }

    private static void flush(KafkaProducer<byte[], byte[]> producer, AtomicReference<Exception> failure) throws Exception {
        producer.flush();
        if (failure.get() != null) {
            throw failure.get();
        }
    }

    private static double rate(Load load, long start) {
        return (double) load.count * SECOND_NANOS / (System.nanoTime() - start);
    }

    private KafkaProducer<byte[], byte[]> producer(Load load) {
        Map<String, Object> settings = Map.of("bootstrap.servers", "127.0.0.1:" + load.port, "compression.type", load.codec);
        KafkaProducer<byte[], byte[]> producer = producers.computeIfAbsent(load.port + load.codec,
            key -> new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
        producer.partitionsFor(load.topic);
        return producer;
    }

    /** Returns a consumer that is connected, and positioned at the end of the topic. */
    private static KafkaConsumer<byte[], byte[]> consumer(Load load) {
        KafkaConsumer<byte[], byte[]> consumer = new KafkaConsumer<>(
            Map.of("bootstrap.servers", "127.0.0.1:" + load.port), new ByteArrayDeserializer(), new ByteArrayDeserializer());
        List<TopicPartition> partitions = consumer.partitionsFor(load.topic).stream()
            .map(partition -> new TopicPartition(load.topic, partition.partition())).toList();
        consumer.assign(partitions);
        partitions.forEach(consumer::position);
        return consumer;
    }

    private byte[][] values(int recordBytes) {
        return values.computeIfAbsent(recordBytes, bytes -> {
            byte[][] records = new byte[text.length / bytes][];
            Arrays.setAll(records, n -> Arrays.copyOfRange(text, n * bytes, (n + 1) * bytes));
            return records;
        });
    }
}
