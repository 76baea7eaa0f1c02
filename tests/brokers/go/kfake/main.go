// Runs kfake, franz-go's implementation of a Kafka broker, on a free loopback port until it is terminated.
//
// topic=NAME
//
// Prints one JSON line with the bootstrap address.
package main

import (
	"encoding/json"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kfake"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: kfake topic=NAME")
	}
	topic := strings.TrimPrefix(os.Args[1], "topic=")
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, topic))
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	if err := json.NewEncoder(os.Stdout).Encode(map[string]string{"bootstrap": cluster.ListenAddrs()[0]}); err != nil {
		log.Fatal(err)
	}
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, os.Interrupt, syscall.SIGTERM)
	<-stop
}
