// Bills each order, and then marks it for the next commit. After an error it joins its group again.
package main

import (
	"context"
	"log"
	"os"
	"strings"

	"github.com/IBM/sarama"
)

type billing struct{ producer sarama.SyncProducer }

func (billing) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (billing) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (b billing) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for order := range claim.Messages() {
		invoice := &sarama.ProducerMessage{
			Topic: "invoices", Key: sarama.ByteEncoder(order.Key), Value: sarama.StringEncoder("billed")}
		if _, _, err := b.producer.SendMessage(invoice); err != nil {
			return err
		}
		session.MarkMessage(order, "")
	}
	return nil
}

func main() {
	brokers := strings.Split(os.Getenv("KAFKA_BROKERS"), ",")
	producer, err := sarama.NewSyncProducer(brokers, nil)
	if err != nil {
		log.Fatal(err)
	}
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(brokers, "billing", config)
	if err != nil {
		log.Fatal(err)
	}
	for {
		if err := group.Consume(context.Background(), []string{"orders"}, billing{producer}); err != nil {
			log.Print(err)
		}
	}
}
