package highwater_test

import (
	"encoding/json"
	"log"
	"os"
	"reflect"
	"testing"
	"time"

	"highwater"
)

var shared *highwater.Shared

func TestMain(m *testing.M) {
	var err error
	if shared, err = highwater.StartShared("--topic=orders:1"); err != nil {
		log.Fatal(err)
	}
	os.Exit(shared.Run(m))
}

func assertEqual[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func TestParallelTestsHaveTheirOwnClusters(t *testing.T) {
	for _, name := range []string{"first", "second"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			assertEqual(t, highwater.Start(t).Send("orders", "", "pizza").Offset, 0)
		})
	}
}

func TestSubtestsOfASharedClusterSeeTheirOwnRecords(t *testing.T) {
	parent := shared.For(t)
	assertEqual(t, os.Getenv("KAFKA_BROKERS"), parent.Bootstrap)
	for _, key := range []string{"first", "second"} {
		t.Run(key, func(t *testing.T) {
			kafka := parent.For(t)
			kafka.Send("orders", key, "paid")
			kafka.Send("orders", key, "paid")
			assertEqual(t, len(kafka.AssertAtLeastOnce("orders", highwater.Keys(key))), 2)
			kafka.WaitFor("orders", highwater.Keys("first").FromBeginning())
		})
	}
	assertEqual(t, len(parent.WaitFor("orders", highwater.Count(4))), 4)
}

func TestBytesHeadersAndTombstonesRoundTrip(t *testing.T) {
	kafka := highwater.Start(t)
	kafka.CreateTopic("users", 2)
	record := highwater.Record{Key: []byte{0xff}, Headers: []highwater.Header{{Key: "a", Value: []byte{0xfe}}, {Key: "b"}}}
	kafka.SendToPartition("users", 1, record)
	want := []highwater.StoredRecord{{Position: highwater.Position{Partition: 1}, Record: record}}
	assertEqual(t, kafka.WaitFor("users", highwater.Keys(record.Key)), want)
}

func TestSendSucceedsDespiteFaults(t *testing.T) {
	kafka := highwater.Start(t, "--nodes=3", "--topic=orders:1")
	assertEqual(t, len(kafka.FaultFreeBrokers()), 3)
	leader := kafka.Leader("orders", 0)
	kafka.Kill(leader)
	assertEqual(t, kafka.Leader("orders", 0) == leader, false)
	kafka.Restart(leader)
	kafka.Isolate(leader)
	kafka.Heal(leader)
	kafka.Advance(time.Minute)
	kafka.Spare("client=shop")
	kafka.Only("topic=orders")
	kafka.FailNext("Produce", 1000)
	kafka.LoseResponse("Fetch")
	kafka.Send("orders", "", "pizza")
	var timeline struct{ Unmet []any }
	assertEqual(t, json.Unmarshal(kafka.Timeline(), &timeline), nil)
	assertEqual(t, len(timeline.Unmet), 2)
	kafka.EndFaults()
	kafka.AssertAtLeastOnce("orders", highwater.Values("pizza"))
}
