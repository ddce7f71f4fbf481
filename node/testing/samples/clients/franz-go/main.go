// Bills each order, and then commits it. After an error it leaves its group and exits, to be started again.
package main

import (
	"context"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	log.Fatal(bill(context.Background(), strings.Split(os.Getenv("KAFKA_BROKERS"), ",")))
}

func bill(ctx context.Context, brokers []string) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		for _, order := range client.PollFetches(ctx).Records() {
			invoice := &kgo.Record{Topic: "invoices", Key: order.Key, Value: []byte("billed")}
			if err := client.ProduceSync(ctx, invoice).FirstErr(); err != nil {
				return err
			}
			if err := client.CommitRecords(ctx, order); err != nil {
				return err
			}
		}
	}
}
