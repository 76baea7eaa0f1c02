// Follows partition 0 of each topic from its beginning, with one default consumer per topic, until it is stopped.
//
// client=franz-go|kafka-go|kafka-go-fetch|sarama bootstrap= topics=a,b:read_committed
//
// A topic may name an isolation level. Each of these clients defaults to read_uncommitted. Prints a line for each record.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

func report(topic string, offset int64, value []byte) {
	fmt.Printf("{\"topic\": %q, \"offset\": %d, \"bytes\": %d}\n", topic, offset, len(value))
}

func followWithFranz(brokers []string, topic string, committed bool) error {
	options := []kgo.Opt{kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic)}
	if committed {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	client, err := kgo.NewClient(options...)
	for err == nil {
		fetches := client.PollFetches(context.Background())
		fetches.EachRecord(func(record *kgo.Record) { report(topic, record.Offset, record.Value) })
		err = fetches.Err()
	}
	return err
}

func followWithKafkaGo(brokers []string, topic string, committed bool) error {
	config := kafkago.ReaderConfig{Brokers: brokers, Topic: topic}
	if committed {
		config.IsolationLevel = kafkago.ReadCommitted
	}
	reader := kafkago.NewReader(config)
	for {
		message, err := reader.ReadMessage(context.Background())
		if err != nil {
			return err
		}
		report(topic, message.Offset, message.Value)
	}
}

// followWithFetch calls kafka-go's Client.Fetch every five seconds, and advances only by the records that it receives.
func followWithFetch(brokers []string, topic string, _ bool) error {
	client := kafkago.Client{Addr: kafkago.TCP(brokers...), Transport: &kafkago.Transport{DialTimeout: time.Minute}}
	request := kafkago.FetchRequest{Topic: topic, MinBytes: 1, MaxBytes: 1 << 20, MaxWait: 10 * time.Second}
	for {
		response, err := client.Fetch(context.Background(), &request)
		if err != nil {
			return err
		}
		for record, end := response.Records.ReadRecord(); end == nil; record, end = response.Records.ReadRecord() {
			value, err := kafkago.ReadAll(record.Value)
			if err != nil {
				return err
			}
			if record.Offset >= request.Offset {
				report(topic, record.Offset, value)
				request.Offset = record.Offset + 1
			}
		}
		time.Sleep(5 * time.Second)
	}
}

func followWithSarama(brokers []string, topic string, committed bool) error {
	config := sarama.NewConfig()
	if committed {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	consumer, err := sarama.NewConsumer(brokers, config)
	if err != nil {
		return err
	}
	partition, err := consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)
	if err != nil {
		return err
	}
	for message := range partition.Messages() {
		report(topic, message.Offset, message.Value)
	}
	return fmt.Errorf("the consumer of %s has ended", topic)
}

func main() {
	options := map[string]string{}
	for _, arg := range os.Args[1:] {
		key, value, _ := strings.Cut(arg, "=")
		options[key] = value
	}
	follow := map[string]func([]string, string, bool) error{
		"franz-go": followWithFranz, "kafka-go": followWithKafkaGo, "kafka-go-fetch": followWithFetch, "sarama": followWithSarama,
	}[options["client"]]
	failures := make(chan error)
	for _, entry := range strings.Split(options["topics"], ",") {
		topic, isolation, _ := strings.Cut(entry, ":")
		go func() {
			failures <- follow(strings.Split(options["bootstrap"], ","), topic, isolation == "read_committed")
		}()
	}
	log.Fatal(<-failures)
}
