// Sends small records with kafka-go's default Writer, which uses acks=0 and batches of 100, and prints how many failed.
//
// bootstrap= topic= records= every= large_bytes=
//
// Each value starts with its index in eight digits. In every block of `every` records, the middle one has `large_bytes`.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/segmentio/kafka-go"
)

const batchRecords = 100

func main() {
	options := map[string]string{}
	for _, arg := range os.Args[1:] {
		key, value, _ := strings.Cut(arg, "=")
		options[key] = value
	}
	number := func(key string) int {
		value, err := strconv.Atoi(options[key])
		if err != nil {
			panic(err)
		}
		return value
	}
	writer := &kafka.Writer{Addr: kafka.TCP(options["bootstrap"]), Topic: options["topic"]}
	every, failed := number("every"), 0
	for first := 0; first < number("records"); first += batchRecords {
		messages := make([]kafka.Message, batchRecords)
		for offset := range messages {
			index, size := first+offset, 100
			if index%every == every/2 {
				size = number("large_bytes")
			}
			messages[offset].Value = fmt.Appendf(nil, "%08d%s", index, strings.Repeat("A", size-8))
		}
		if writer.WriteMessages(context.Background(), messages...) != nil {
			failed += batchRecords
		}
	}
	if err := writer.Close(); err != nil {
		panic(err)
	}
	fmt.Printf("{\"failed\":%d}\n", failed)
}
