import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.LogAndContinueExceptionHandler;
import org.apache.kafka.streams.kstream.Consumed;

/**
 * Reads values as numbers, so that Kafka Streams writes every other record to the application's dead-letter topic.
 *
 * <p>{@code bootstrap= application= input= queue= state= [p.NAME=]}. The program runs until it is killed. If the application
 * fails, the exit code is 1.
 */
public final class StreamsDeadLetters {
    public static void main(String[] args) {
        Cli cli = new Cli(args);
        var properties = cli.client("application.id", cli.get("application"), "state.dir", cli.get("state"),
            "errors.dead.letter.queue.topic.name", cli.get("queue"),
            "deserialization.exception.handler", LogAndContinueExceptionHandler.class.getName());
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(cli.get("input"), Consumed.with(Serdes.ByteArray(), Serdes.Long()))
            .foreach((key, number) -> Cli.line("number", number));
        KafkaStreams streams = new KafkaStreams(builder.build(), properties);
        streams.setUncaughtExceptionHandler(thrown -> {
            thrown.printStackTrace();
            Runtime.getRuntime().halt(1);
            return null;
        });
        streams.start();
    }
}
