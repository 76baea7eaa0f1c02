import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import kafka.server.KafkaConfig;
import kafka.server.KafkaRaftServer;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;

/**
 * Runs the brokers of many tests side by side, as Kafka's own tests do: most of what a short-lived broker costs is loading
 * and compiling its classes.
 *
 * <p>It prints its port. A connection brings a line with a formatted node's folder, and gets one byte when the node
 * serves. When the connection ends the node does, and its folder is removed.
 */
public final class Host {
    public static void main(String[] args) throws Exception {
        try (ServerSocket server = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"))) {
            System.out.println("port=" + server.getLocalPort());
            while (true) {
                Socket test = server.accept();
                new Thread(() -> serve(test)).start();
            }
        }
    }

    private static void serve(Socket test) {
        try (test) {
            var lines = new BufferedReader(new InputStreamReader(test.getInputStream(), StandardCharsets.UTF_8));
            Path folder = Path.of(lines.readLine());
            var properties = Utils.loadProps(folder.resolve("server.properties").toString());
            // Its controllers end at the same time: it would wait minutes for their consent.
            properties.put("controlled.shutdown.enable", "false");
            var node = new KafkaRaftServer(KafkaConfig.fromProps(properties, false), Time.SYSTEM);
            node.startup();
            test.getOutputStream().write(0);
            lines.readLine();
            node.shutdown();
            node.awaitShutdown();
            // Not before: a broker that loses its folder halts the JVM.
            Utils.delete(folder.toFile());
        } catch (Exception error) {
            error.printStackTrace();
        }
    }
}
