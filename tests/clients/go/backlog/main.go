// Sends a backlog with a client's default settings, and prints the line numbers of the records that failed.
//
// client=franz|sarama|kafkago bootstrap= file= [settings=] [user= password=] [ca=]
//
// The file's format is described in tests/e2e/src/external/rehearsals/backlog.rs. settings is Go code from the manual or from
// sizegate's advice, and a line that this program does not know is an error. The login uses PLAIN.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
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
	"github.com/segmentio/kafka-go"
	kafkaplain "github.com/segmentio/kafka-go/sasl/plain"
	"github.com/twmb/franz-go/pkg/kgo"
	franzplain "github.com/twmb/franz-go/pkg/sasl/plain"
)

// A send passes a record to a client, which calls done with the result.
type send func(topic string, value []byte, at time.Time, done func(error))

// A target says where and how a client connects.
type target struct {
	bootstrap, user, password, settings string
	tls                                 *tls.Config
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func number(text string) int {
	return must(strconv.Atoi(text))
}

func seconds(count int) time.Duration {
	return time.Duration(count) * time.Second
}

// apply calls the setter of each line of the settings. In a setter's key, N stands for the line's number.
func (to target) apply(setters map[string]func(int)) {
	digits := regexp.MustCompile(`\d+`)
	for line := range strings.Lines(to.settings) {
		set, isKnown := setters[digits.ReplaceAllString(strings.TrimSpace(line), "N")]
		if !isKnown {
			log.Fatalf("unknown setting: %s", line)
		}
		set(number("0" + digits.FindString(line)))
	}
}

func withFranz(to target) send {
	options := []kgo.Opt{kgo.SeedBrokers(to.bootstrap)}
	add := func(option kgo.Opt) { options = append(options, option) }
	if to.user != "" {
		add(kgo.SASL(franzplain.Auth{User: to.user, Pass: to.password}.AsMechanism()))
	}
	if to.tls != nil {
		add(kgo.DialTLSConfig(to.tls))
	}
	to.apply(map[string]func(int){
		"kgo.ProducerBatchMaxBytes(N),":               func(n int) { add(kgo.ProducerBatchMaxBytes(int32(n))) },
		"kgo.ProducerLinger(N * time.Second),":        func(n int) { add(kgo.ProducerLinger(seconds(n))) },
		"kgo.ProduceRequestTimeout(N * time.Second),": func(n int) { add(kgo.ProduceRequestTimeout(seconds(n))) },
	})
	client := must(kgo.NewClient(options...))
	return func(topic string, value []byte, at time.Time, done func(error)) {
		record := &kgo.Record{Topic: topic, Value: value, Timestamp: at}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { done(err) })
	}
}

func withSarama(to target) send {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Net.SASL.Enable, config.Net.SASL.User, config.Net.SASL.Password = to.user != "", to.user, to.password
	config.Net.TLS.Enable, config.Net.TLS.Config = to.tls != nil, to.tls
	to.apply(map[string]func(int){
		"config.Producer.MaxMessageBytes = N":               func(n int) { config.Producer.MaxMessageBytes = n },
		"config.Producer.Flush.Frequency = N * time.Second": func(n int) { config.Producer.Flush.Frequency = seconds(n) },
		"config.Producer.Flush.MaxMessages = N":             func(n int) { config.Producer.Flush.MaxMessages = n },
		"config.Producer.Timeout = N * time.Second":         func(n int) { config.Producer.Timeout = seconds(n) },
	})
	producer := must(sarama.NewAsyncProducer([]string{to.bootstrap}, config))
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

func withKafkaGo(to target) send {
	// By default, every send fails if a busy machine takes five seconds for the login and the first metadata.
	transport := &kafka.Transport{TLS: to.tls, DialTimeout: time.Minute, MetadataTTL: time.Minute}
	if to.user != "" {
		transport.SASL = kafkaplain.Mechanism{Username: to.user, Password: to.password}
	}
	// A synchronous writer would wait for each record's batch, so it would never have a backlog.
	writer := &kafka.Writer{Addr: kafka.TCP(to.bootstrap), Transport: transport, Async: true}
	writer.Completion = func(messages []kafka.Message, err error) {
		for _, message := range messages {
			message.WriterData.(func(error))(err)
		}
	}
	to.apply(map[string]func(int){
		"writer.BatchBytes = N":                  func(n int) { writer.BatchBytes = int64(n) },
		"writer.BatchSize = N":                   func(n int) { writer.BatchSize = n },
		"writer.BatchTimeout = N * time.Second":  func(n int) { writer.BatchTimeout = seconds(n) },
		"writer.WriteTimeout = N * time.Second":  func(n int) { writer.WriteTimeout = seconds(n) },
		"writer.RequiredAcks = kafka.RequireAll": func(int) { writer.RequiredAcks = kafka.RequireAll },
	})
	return func(topic string, value []byte, at time.Time, done func(error)) {
		message := kafka.Message{Topic: topic, Value: value, Time: at, WriterData: done}
		if err := writer.WriteMessages(context.Background(), message); err != nil {
			done(err)
		}
	}
}

func main() {
	options := map[string]string{}
	for _, arg := range os.Args[1:] {
		key, value, _ := strings.Cut(arg, "=")
		options[key] = value
	}
	to := target{bootstrap: options["bootstrap"], user: options["user"], password: options["password"], settings: options["settings"]}
	if ca := options["ca"]; ca != "" {
		to.tls = &tls.Config{RootCAs: x509.NewCertPool()}
		to.tls.RootCAs.AppendCertsFromPEM(must(os.ReadFile(ca)))
	}
	connect := map[string]func(target) send{"franz": withFranz, "sarama": withSarama, "kafkago": withKafkaGo}[options["client"]]
	produce := connect(to)
	var unanswered sync.WaitGroup
	var lock sync.Mutex
	failed := []int{}
	for index, line := range strings.Split(string(must(os.ReadFile(options["file"]))), "\n") {
		if line == "" {
			unanswered.Wait()
			// A new client buffers records until it has metadata, so its batches are full, as after an outage.
			produce = connect(to)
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
