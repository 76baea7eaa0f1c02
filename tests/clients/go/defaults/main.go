// Sends small records with a client's default settings and prints how many were delivered.
//
// client=franz|sarama|kafkago bootstrap= topic= records= bytes= [large=INDEX large_bytes=]
//
// Each value starts with its index in eight digits.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand"
	"os"
	"strconv"
	"strings"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

func withFranz(bootstrap, topic string, values [][]byte) (failed int) {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: topic, Value: value})
	}
	for _, result := range client.ProduceSync(context.Background(), records...) {
		if result.Err != nil {
			failed++
		}
	}
	return failed
}

func withSarama(bootstrap, topic string, values [][]byte) (failed int) {
	producer, err := sarama.NewAsyncProducer([]string{bootstrap}, sarama.NewConfig())
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for _, value := range values {
			producer.Input() <- &sarama.ProducerMessage{Topic: topic, Value: sarama.ByteEncoder(value)}
		}
		producer.AsyncClose()
	}()
	for range producer.Errors() {
		failed++
	}
	return failed
}

func withKafkaGo(bootstrap, topic string, values [][]byte) (failed int) {
	writer := &kafka.Writer{Addr: kafka.TCP(bootstrap), Topic: topic}
	var messages []kafka.Message
	for _, value := range values {
		messages = append(messages, kafka.Message{Value: value})
	}
	// Without acknowledgements, only a failure to send is an error.
	if err := errors.Join(writer.WriteMessages(context.Background(), messages...), writer.Close()); err != nil {
		log.Fatal(err)
	}
	return 0
}

func main() {
	options := map[string]string{}
	for _, arg := range os.Args[1:] {
		key, value, _ := strings.Cut(arg, "=")
		options[key] = value
	}
	records, _ := strconv.Atoi(options["records"])
	bytes, _ := strconv.Atoi(options["bytes"])
	random := rand.New(rand.NewSource(1))
	values := make([][]byte, records)
	for i := range values {
		size := bytes
		if options["large"] == strconv.Itoa(i) {
			size, _ = strconv.Atoi(options["large_bytes"])
		}
		values[i] = make([]byte, size)
		random.Read(values[i])
		copy(values[i], fmt.Sprintf("%08d", i))
	}
	send := map[string]func(string, string, [][]byte) int{"franz": withFranz, "sarama": withSarama, "kafkago": withKafkaGo}[options["client"]]
	fmt.Printf("{\"failed\": %d}\n", send(options["bootstrap"], options["topic"], values))
}
