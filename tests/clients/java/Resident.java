import java.lang.reflect.Field;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * Runs the programs beside it one after the other: starting a JVM costs more than most of them do.
 *
 * <p>It prints its port. A connection brings a class and its arguments, parted by NUL, and gets one byte when the program
 * is done. A program that throws, exits or leaves a thread behind ends this JVM as it would end its own.
 */
public final class Resident {
    public static void main(String[] args) throws Exception {
        try (ServerSocket server = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
            Cli.line("port", server.getLocalPort());
            while (true) {
                try (Socket test = server.accept()) {
                    run(new String(test.getInputStream().readAllBytes(), StandardCharsets.UTF_8).split("\0", -1));
                    if (!isAlone()) {
                        return;
                    }
                    resetClientLibrary();
                    test.getOutputStream().write(0);
                }
            }
        }
    }

    /** The programs' classes, which have no package, are loaded anew: their static fields begin empty. */
    private static void run(String[] words) throws Exception {
        ClassLoader libraries = new ClassLoader(Resident.class.getClassLoader()) {
            @Override
            protected Class<?> loadClass(String name, boolean resolve) throws ClassNotFoundException {
                if (!name.contains(".")) {
                    throw new ClassNotFoundException(name);
                }
                return super.loadClass(name, resolve);
            }
        };
        URL[] home = {Class.forName(words[0], false, Resident.class.getClassLoader())
            .getProtectionDomain().getCodeSource().getLocation()};
        ClassLoader programs = new URLClassLoader(home, libraries);
        Thread.currentThread().setContextClassLoader(programs);
        Object arguments = Arrays.copyOfRange(words, 1, words.length);
        programs.loadClass(words[0]).getMethod("main", String[].class).invoke(null, arguments);
    }

    /** Threads of a client that was closed take a moment to end. */
    private static boolean isAlone() throws InterruptedException {
        for (int i = 0; i < 20 && Thread.activeCount() > 1; i++) {
            Thread.sleep(10);
        }
        return Thread.activeCount() == 1;
    }

    /** What kafka-clients keeps for a whole JVM and a peer can see: the numbers in client ids, and how topics compress. */
    private static void resetClientLibrary() throws ReflectiveOperationException {
        ((AtomicInteger) field("clients.producer.ProducerConfig", "PRODUCER_CLIENT_ID_SEQUENCE")).set(1);
        ((AtomicInteger) field("clients.consumer.ConsumerConfig", "CONSUMER_CLIENT_ID_SEQUENCE")).set(1);
        ((AtomicInteger) field("clients.admin.KafkaAdminClient", "ADMIN_CLIENT_ID_SEQUENCE")).set(1);
        try {
            ((Map<?, ?>) field("common.record.internal.CompressionRatioEstimator", "COMPRESSION_RATIO")).clear();
        } catch (ClassNotFoundException olderRelease) {
            ((Map<?, ?>) field("common.record.CompressionRatioEstimator", "COMPRESSION_RATIO")).clear();
        }
    }

    private static Object field(String type, String name) throws ReflectiveOperationException {
        Field field = Class.forName("org.apache.kafka." + type).getDeclaredField(name);
        field.setAccessible(true);
        return field.get(null);
    }
}
