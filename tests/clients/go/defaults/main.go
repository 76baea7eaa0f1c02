// Sends small records with a client's default settings and prints how many were delivered.
//
// client=franz|sarama|kafkago bootstrap= topic= records= bytes= [large=INDEX large_bytes=] [together=true]
//
// Each value starts with its index in eight digits. With together, franz-go sends nothing until it has batched every record.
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
	"sync"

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

// unbatched counts the records that franz-go has not yet added to a batch.
type unbatched struct{ sync.WaitGroup }

func (u *unbatched) OnProduceRecordPartitioned(*kgo.Record, int32) { u.Done() }

func withFranzTogether(bootstrap, topic string, values [][]byte) (failed int) {
	var pending unbatched
	pending.Add(len(values))
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ManualFlushing(), kgo.WithHooks(&pending))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	results := make(chan error, len(values))
	for _, value := range values {
		client.Produce(context.Background(), &kgo.Record{Topic: topic, Value: value}, func(_ *kgo.Record, err error) { results <- err })
	}
	pending.Wait()
	if err := client.Flush(context.Background()); err != nil {
		log.Fatal(err)
	}
	for range values {
		if <-results != nil {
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
	if options["client"] == "franz" && options["together"] == "true" {
		send = withFranzTogether
	}
	fmt.Printf("{\"failed\": %d}\n", send(options["bootstrap"], options["topic"], values))
}
