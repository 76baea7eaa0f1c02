// Sends a backlog with a client's default settings, and prints the line numbers of the records that failed.
//
// client=franz|sarama bootstrap= file= [settings=]
//
// The file's format is described in tests/e2e/src/external/rehearsals/backlog.rs. settings is Go code from the manual.
package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"log"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

// A send passes a record to a client, which calls done with the result.
type send func(topic string, value []byte, at time.Time, done func(error))

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// setting returns the groups of a pattern in the manual's code, or nil.
func setting(settings, pattern string) []string {
	return regexp.MustCompile(`(?s)` + pattern).FindStringSubmatch(settings)
}

func number(text string) int {
	return must(strconv.Atoi(strings.ReplaceAll(text, "_", "")))
}

func withFranz(bootstrap, settings string) send {
	options := []kgo.Opt{kgo.SeedBrokers(bootstrap)}
	if found := setting(settings, `ProducerBatchMaxBytes\(([\d_]+)\)`); found != nil {
		options = append(options, kgo.ProducerBatchMaxBytes(int32(number(found[1]))))
	}
	if found := setting(settings, `ProducerBatchMaxBytesFn.*topic == "(.*?)".*?return ([\d_]+).*?return ([\d_]+)`); found != nil {
		options = append(options, kgo.ProducerBatchMaxBytesFn(func(topic string) int32 {
			if topic == found[1] {
				return int32(number(found[2]))
			}
			return int32(number(found[3]))
		}))
	}
	client := must(kgo.NewClient(options...))
	return func(topic string, value []byte, at time.Time, done func(error)) {
		record := &kgo.Record{Topic: topic, Value: value, Timestamp: at}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { done(err) })
	}
}

func withSarama(bootstrap, settings string) send {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	if found := setting(settings, `Producer.MaxMessageBytes = ([\d_]+)`); found != nil {
		config.Producer.MaxMessageBytes = number(found[1])
	}
	if found := setting(settings, `Producer.Flush.MaxMessages = ([\d_]+)`); found != nil {
		config.Producer.Flush.MaxMessages = number(found[1])
	}
	producer := must(sarama.NewAsyncProducer([]string{bootstrap}, config))
	go func() {
		for {
			select {
			case message := <-producer.Successes():
				message.Metadata.(func(error))(nil)
			case failure := <-producer.Errors():
				failure.Msg.Metadata.(func(error))(failure.Err)
			}
		}
	}()
	return func(topic string, value []byte, at time.Time, done func(error)) {
		producer.Input() <- &sarama.ProducerMessage{Topic: topic, Value: sarama.ByteEncoder(value), Timestamp: at, Metadata: done}
	}
}

func main() {
	options := map[string]string{}
	for _, arg := range os.Args[1:] {
		key, value, _ := strings.Cut(arg, "=")
		options[key] = value
	}
	connect := map[string]func(string, string) send{"franz": withFranz, "sarama": withSarama}[options["client"]]
	produce := connect(options["bootstrap"], options["settings"])
	var unanswered sync.WaitGroup
	var lock sync.Mutex
	failed := []int{}
	for index, line := range strings.Split(string(must(os.ReadFile(options["file"]))), "\n") {
		if line == "" {
			unanswered.Wait()
			// A new client buffers records until it has metadata, so its batches are full, as after an outage.
			produce = connect(options["bootstrap"], options["settings"])
			continue
		}
		fields := strings.Split(line, " ")
		at := time.Now().Add(-time.Duration(number(fields[1])) * time.Millisecond)
		unanswered.Add(1)
		produce(fields[0], append(must(hex.DecodeString(fields[2])), fields[3]...), at, func(err error) {
			defer unanswered.Done()
			if err != nil {
				lock.Lock()
				defer lock.Unlock()
				failed = append(failed, index)
			}
		})
	}
	unanswered.Wait()
	if err := json.NewEncoder(os.Stdout).Encode(map[string][]int{"failed": failed}); err != nil {
		log.Fatal(err)
	}
}
