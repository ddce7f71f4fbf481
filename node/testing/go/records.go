package highwater

import (
	"encoding/json"
	"maps"
	"time"
)

const defaultWaitTimeout = 30 * time.Second

// Record is the content of a Kafka record. A nil Value is a tombstone.
type Record struct {
	Key     []byte   `json:"key_base64"`
	Value   []byte   `json:"value_base64"`
	Headers []Header `json:"headers"`
}

// Header is a record header.
type Header struct {
	Key   string `json:"key"`
	Value []byte `json:"value_base64"`
}

// Position is where a record is stored in its topic.
type Position struct {
	Partition int   `json:"partition"`
	Offset    int64 `json:"offset"`
}

// StoredRecord is a record that was read from a topic.
type StoredRecord struct {
	Position
	Record
}

// Send writes a record through the fault-free address, and waits until it is stored. An empty key means no key.
func (c *Cluster) Send(topic, key, value string) Position {
	c.t.Helper()
	record := Record{Value: []byte(value)}
	if key != "" {
		record.Key = []byte(key)
	}
	return c.SendRecord(topic, record)
}

// SendRecord is like [Cluster.Send], for binary records, headers and tombstones.
func (c *Cluster) SendRecord(topic string, record Record) Position {
	c.t.Helper()
	return c.send(Fields{"topic": topic}, record)
}

// SendToPartition is like [Cluster.SendRecord], but writes to the given partition.
func (c *Cluster) SendToPartition(topic string, partition int, record Record) Position {
	c.t.Helper()
	return c.send(Fields{"topic": topic, "partition": partition}, record)
}

func (c *Cluster) send(fields Fields, record Record) Position {
	c.t.Helper()
	fields["key_base64"] = record.Key
	fields["value_base64"] = record.Value
	fields["headers"] = record.Headers
	var position Position
	c.call("send", fields, &position)
	return position
}

// Expected describes the records that a test waits for. Create it with [Count], [Values] or [Keys].
type Expected struct {
	condition     Fields
	timeout       time.Duration
	fromBeginning bool
}

// Count expects at least this many records. Only [Cluster.WaitFor] accepts a count.
func Count(count int) Expected {
	return Expected{condition: Fields{"count": count}, timeout: defaultWaitTimeout}
}

// Values expects a record with each of these values. A value that is listed twice must occur twice.
func Values[T ~string | ~[]byte](values ...T) Expected {
	return expectEach("values_base64", values)
}

// Keys expects a record with each of these keys. A key that is listed twice must occur twice.
func Keys[T ~string | ~[]byte](keys ...T) Expected {
	return expectEach("keys_base64", keys)
}

func expectEach[T ~string | ~[]byte](field string, items []T) Expected {
	converted := make([][]byte, len(items))
	for i, item := range items {
		converted[i] = []byte(item)
	}
	return Expected{condition: Fields{field: converted}, timeout: defaultWaitTimeout}
}

// Within replaces the default timeout of 30 seconds.
func (e Expected) Within(timeout time.Duration) Expected {
	e.timeout = timeout
	return e
}

// FromBeginning includes the records that were stored before the test began.
func (e Expected) FromBeginning() Expected {
	e.fromBeginning = true
	return e
}

// WaitFor waits until the topic has the expected records, and returns all records stored since the test began.
// It fails the test if they do not arrive in time.
func (c *Cluster) WaitFor(topic string, expected Expected) []StoredRecord {
	c.t.Helper()
	return c.expect("wait-for", topic, expected)
}

// AssertAtLeastOnce is like [Cluster.WaitFor], but also fails on a record that is not listed.
// Duplicates and any order are allowed.
func (c *Cluster) AssertAtLeastOnce(topic string, expected Expected) []StoredRecord {
	c.t.Helper()
	return c.expect("assert-delivered", topic, expected)
}

func (c *Cluster) expect(command, topic string, expected Expected) []StoredRecord {
	c.t.Helper()
	fields := Fields{
		"topic":          topic,
		"test":           testName(c.t),
		"timeout_ms":     expected.timeout.Milliseconds(),
		"from_beginning": expected.fromBeginning,
	}
	maps.Copy(fields, expected.condition)
	body, err := c.control.post(command, fields, expected.timeout+requestTimeout)
	c.check(err)
	var response struct{ Records []StoredRecord }
	c.check(json.Unmarshal(body, &response))
	return response.Records
}
