// The scenarios of ../README.md for franz-go. The argument names the scenario, and a failed check panics.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

var (
	topic  = os.Getenv("TOPIC")
	app    = scram.Auth{User: "app", Pass: os.Getenv("PASSWORD")}.AsSha512Mechanism()
	reader = scram.Auth{User: "reader", Pass: os.Getenv("PASSWORD")}.AsSha256Mechanism()
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	scenarios := map[string]func(context.Context){
		"produce":        produce,
		"groups":         groups,
		"transactions":   transactions,
		"administration": administration,
		"security":       security,
		"failover":       failover,
	}
	scenarios[os.Args[1]](ctx)
}

func produce(ctx context.Context) {
	codecs := []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	}
	var sent []*kgo.Record
	for codecIndex, codec := range codecs {
		var batch []*kgo.Record
		for index := range 20 {
			key := fmt.Sprintf("%d-%d", codecIndex, index)
			record := kgo.KeyStringRecord(key, strings.Repeat(key, 100))
			record.Headers = []kgo.RecordHeader{{Key: "codec", Value: []byte{byte(codecIndex)}}}
			batch = append(batch, record)
		}
		producer := connect(app, kgo.ProducerBatchCompression(codec))
		check(producer.ProduceSync(ctx, batch...).FirstErr())
		producer.Close()
		sent = append(sent, batch...)
	}
	records := readThrough(ctx, string(sent[len(sent)-1].Value), app)
	assertEqual(values(records), values(sent))
	for index, record := range records {
		assertEqual(record.Offset, int64(index))
		assertEqual(record.Key, sent[index].Key)
		assertEqual(record.Headers, sent[index].Headers)
	}
}

func groups(ctx context.Context) {
	join := func() *kgo.Client {
		return connect(app, kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
	}
	members := []*kgo.Client{join(), join()}
	producer := connect(app)
	defer producer.Close()
	waitUntil(ctx, "each member has one partition", func() (bool, error) {
		described, err := kadm.NewClient(producer).DescribeGroups(ctx, topic)
		group := described[topic]
		var counts []int
		for _, member := range group.Members {
			if assignment, ok := member.Assigned.AsConsumer(); ok && len(assignment.Topics) == 1 {
				counts = append(counts, len(assignment.Topics[0].Partitions))
			}
		}
		return group.State == "Stable" && slices.Equal(counts, []int{1, 1}), err
	})
	check(send(ctx, producer, 0, "old-0"))
	check(send(ctx, producer, 1, "old-1"))
	var received []*kgo.Record
	for _, member := range members {
		received = append(received, pollAtLeast(ctx, member, 1)...)
		check(member.CommitUncommittedOffsets(ctx))
	}
	assertEqual(slices.Sorted(slices.Values(values(received))), []string{"old-0", "old-1"})
	for _, member := range members {
		member.Close()
	}

	check(send(ctx, producer, 0, "new-0"))
	check(send(ctx, producer, 1, "new-1"))
	successor := join()
	defer successor.Close()
	assertEqual(slices.Sorted(slices.Values(values(pollAtLeast(ctx, successor, 2)))), []string{"new-0", "new-1"})
}

func transactions(ctx context.Context) {
	input := topic + "-input"
	settings := options(app, kgo.TransactionalID(topic), kgo.ConsumerGroup(topic), kgo.ConsumeTopics(input))
	session := must(kgo.NewGroupTransactSession(settings...))
	defer session.Close()
	transform := func(value string, outcome kgo.TransactionEndTry) {
		check(session.PollRecords(ctx, 1).Err())
		check(session.Begin())
		check(send(ctx, session.Client(), 0, value))
		assertEqual(must(session.End(ctx, outcome)), outcome == kgo.TryCommit)
	}
	transform("committed", kgo.TryCommit)
	transform("aborted", kgo.TryAbort)

	producer := session.Client()
	check(producer.BeginTransaction())
	check(send(ctx, producer, 0, "fenced"))
	successor := connect(app, kgo.TransactionalID(topic))
	defer successor.Close()
	check(successor.BeginTransaction())
	check(send(ctx, successor, 0, "last"))
	assertFails(producer.EndTransaction(ctx, kgo.TryCommit), kerr.ProducerFenced)
	check(successor.EndTransaction(ctx, kgo.TryCommit))

	assertEqual(must(kadm.NewClient(successor).FetchOffsets(ctx, topic))[input][0].At, 1)
	committed := readThrough(ctx, "last", app, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	assertEqual(values(committed), []string{"committed", "last"})
	assertEqual(values(readThrough(ctx, "last", app)), []string{"committed", "aborted", "fenced", "last"})
}

func administration(ctx context.Context) {
	admin := kadm.NewClient(connect(app))
	defer admin.Close()
	assertEqual(must(admin.ListBrokers(ctx)).NodeIDs(), []int32{1, 2, 3})
	must(admin.CreateTopic(ctx, 1, 3, nil, topic))
	_, err := admin.CreateTopic(ctx, 1, 3, nil, topic)
	assertFails(err, kerr.TopicAlreadyExists)

	check(must(admin.UpdatePartitions(ctx, 2, topic)).Error())
	waitUntil(ctx, "two partitions have three replicas each", func() (bool, error) {
		topics, err := admin.ListTopics(ctx)
		partitions := topics[topic].Partitions
		return len(partitions) == 2 && len(partitions[0].Replicas) == 3 && len(partitions[1].Replicas) == 3, err
	})

	change := kadm.AlterConfig{Name: "retention.ms", Value: new("7200000")}
	check(must(admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{change}, topic))[0].Err)
	waitUntil(ctx, "the retention has changed", func() (bool, error) {
		resource := must(admin.DescribeTopicConfigs(ctx, topic))[0]
		return slices.ContainsFunc(resource.Configs, func(config kadm.Config) bool {
			return config.Key == "retention.ms" && config.MaybeValue() == "7200000"
		}), resource.Err
	})

	must(admin.DeleteTopic(ctx, topic))
	waitUntil(ctx, "the topic is deleted", func() (bool, error) {
		topics, err := admin.ListTopics(ctx)
		return !topics.Has(topic), err
	})
}

func security(ctx context.Context) {
	rejected := connect(scram.Auth{User: "app", Pass: "wrong"}.AsSha512Mechanism())
	defer rejected.Close()
	assertFails(rejected.Ping(ctx), kerr.SaslAuthenticationFailed)

	// An idempotent producer would already be denied its producer id, and would never send the record.
	denied := connect(reader, kgo.DisableIdempotentWrite())
	defer denied.Close()
	assertFails(send(ctx, denied, 0, "denied"), kerr.TopicAuthorizationFailed)

	allowed := connect(app)
	defer allowed.Close()
	check(send(ctx, allowed, 0, "allowed"))
	assertEqual(values(readThrough(ctx, "allowed", reader)), []string{"allowed"})
}

func failover(ctx context.Context) {
	leader := must(strconv.Atoi(os.Getenv("LEADER_PID")))
	producer := connect(app, kgo.ProducerBatchMaxBytes(512))
	defer producer.Close()
	var expected []string
	for range 3 {
		for range 100 {
			value := strconv.Itoa(len(expected))
			expected = append(expected, value)
			producer.Produce(ctx, kgo.StringRecord(value), func(_ *kgo.Record, err error) {
				check(err)
				if value == "109" {
					check(syscall.Kill(leader, syscall.SIGKILL))
				}
			})
		}
		check(producer.Flush(ctx))
	}
	assertEqual(values(readThrough(ctx, "299", app)), expected)
}

func options(user sasl.Mechanism, overrides ...kgo.Opt) []kgo.Opt {
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("CA_FILE"))))
	return append([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Getenv("BOOTSTRAP"), ",")...),
		kgo.DialTLSConfig(&tls.Config{RootCAs: authorities}),
		kgo.SASL(user),
		kgo.DefaultProduceTopic(topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(250 * time.Millisecond),
		kgo.FetchMaxWait(500 * time.Millisecond),
		kgo.HeartbeatInterval(500 * time.Millisecond),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	}, overrides...)
}

func connect(user sasl.Mechanism, overrides ...kgo.Opt) *kgo.Client {
	return must(kgo.NewClient(options(user, overrides...)...))
}

func send(ctx context.Context, producer *kgo.Client, partition int32, value string) error {
	return producer.ProduceSync(ctx, &kgo.Record{Partition: partition, Value: []byte(value)}).FirstErr()
}

// readThrough reads the topic from its start until lastValue arrives.
func readThrough(ctx context.Context, lastValue string, user sasl.Mechanism, overrides ...kgo.Opt) []*kgo.Record {
	consumer := connect(user, append(overrides, kgo.ConsumeTopics(topic))...)
	defer consumer.Close()
	var records []*kgo.Record
	for !slices.Contains(values(records), lastValue) {
		records = append(records, pollAtLeast(ctx, consumer, 1)...)
	}
	return records
}

func pollAtLeast(ctx context.Context, consumer *kgo.Client, count int) []*kgo.Record {
	var records []*kgo.Record
	for len(records) < count {
		fetches := consumer.PollFetches(ctx)
		check(fetches.Err())
		records = append(records, fetches.Records()...)
	}
	return records
}

func values(records []*kgo.Record) []string {
	var result []string
	for _, record := range records {
		result = append(result, string(record.Value))
	}
	return result
}

// waitUntil also retries after an error, because a broker may not have learned of a new topic or group yet.
func waitUntil(ctx context.Context, description string, condition func() (bool, error)) {
	for {
		isMet, err := condition()
		if isMet && err == nil {
			return
		}
		select {
		case <-ctx.Done():
			panic(fmt.Sprintf("timed out waiting until %s; last error: %v", description, err))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func assertEqual[T any](actual, expected T) {
	if !reflect.DeepEqual(actual, expected) {
		panic(fmt.Sprintf("expected %v, got %v", expected, actual))
	}
}

func assertFails(actual, expected error) {
	if !errors.Is(actual, expected) {
		panic(fmt.Sprintf("expected %v, got %v", expected, actual))
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
