import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.annotation.DltHandler;
import org.springframework.kafka.annotation.EnableKafkaRetryTopic;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaAdmin;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/**
 * A Spring application with a default {@code @RetryableTopic}, which creates its own topics and fails on every record.
 *
 * <p>{@code bootstrap= topic= [p.NAME=VALUE]}, where NAME is a setting of the producer that writes retries and dead
 * letters. It prints {@code started}, and then each {@code dead_letter}, until it is ended.
 */
public final class SpringFirstStart {
    private static Cli cli;

    public static void main(String[] args) throws Exception {
        cli = new Cli(args);
        try (var app = new AnnotationConfigApplicationContext(App.class)) {
            app.registerShutdownHook();
            Cli.line("event", "started");
            Thread.currentThread().join();
        }
    }

    /** The beans that Spring Boot would create. */
    @Configuration
    @EnableKafkaRetryTopic
    public static class App {
        @Bean
        KafkaAdmin admin() {
            return new KafkaAdmin(Map.of("bootstrap.servers", cli.get("bootstrap")));
        }

        @Bean
        ConcurrentKafkaListenerContainerFactory<byte[], byte[]> kafkaListenerContainerFactory() {
            Map<String, Object> settings =
                Map.of("bootstrap.servers", cli.get("bootstrap"), "auto.offset.reset", "earliest");
            var factory = new ConcurrentKafkaListenerContainerFactory<byte[], byte[]>();
            factory.setConsumerFactory(
                new DefaultKafkaConsumerFactory<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer()));
            return factory;
        }

        @Bean
        KafkaTemplate<byte[], byte[]> kafkaTemplate() {
            Map<String, Object> settings = new java.util.HashMap<>();
            cli.client().forEach((name, value) -> settings.put((String) name, value));
            return new KafkaTemplate<>(
                new DefaultKafkaProducerFactory<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
        }

        @Bean
        TaskScheduler scheduler() {
            return new ThreadPoolTaskScheduler();
        }

        @Bean
        Orders orders() {
            return new Orders();
        }

        @Bean
        String topic() {
            return cli.get("topic");
        }
    }

    /** The application's own code. */
    public static class Orders {
        @RetryableTopic
        @KafkaListener(topics = "#{@topic}", groupId = "#{@topic}-group")
        public void listen(ConsumerRecord<byte[], byte[]> record) {
            throw new IllegalStateException("the order cannot be read");
        }

        @DltHandler
        public void deadLetter(ConsumerRecord<byte[], byte[]> record) {
            Cli.line("event", "dead_letter", "topic", record.topic(), "value_bytes", record.value().length);
        }
    }
}
