package highwater

import (
	"encoding/json"
	"maps"
	"strings"
	"testing"
	"time"
)

// Endpoints describes how clients connect to a cluster.
type Endpoints struct {
	// Bootstrap has the comma-separated addresses for the code under test. Faults hit its requests.
	Bootstrap string `json:"bootstrap"`
	// FaultFreeBootstrap has the addresses for the test's own clients. No fault hits their requests.
	FaultFreeBootstrap string `json:"fault_free_bootstrap"`
	// SchemaRegistry is the URL of the schema registry.
	SchemaRegistry string `json:"schema_registry"`
	// RESTProxy is the URL for records over HTTP.
	RESTProxy string `json:"rest_proxy"`
	// WebUI is the URL of the web UI, with the flag "--web-ui".
	WebUI string `json:"page"`
	// SecuritySettings has the settings for "--tls" and "--credentials", under librdkafka's names.
	SecuritySettings map[string]string `json:"librdkafka"`
	// Variables has the variables of [Endpoints.Env] other than the bootstrap addresses.
	Variables map[string]string `json:"variables"`
}

// Brokers returns Bootstrap as a list.
func (e Endpoints) Brokers() []string {
	return strings.Split(e.Bootstrap, ",")
}

// FaultFreeBrokers returns FaultFreeBootstrap as a list.
func (e Endpoints) FaultFreeBrokers() []string {
	return strings.Split(e.FaultFreeBootstrap, ",")
}

// Env returns the environment variables in which a service finds the cluster, such as KAFKA_BROKERS.
func (e Endpoints) Env() map[string]string {
	env := map[string]string{
		"HIGHWATER_BOOTSTRAP":            e.Bootstrap,
		"KAFKA_BOOTSTRAP_SERVERS":        e.Bootstrap,
		"KAFKA_BROKERS":                  e.Bootstrap,
		"SPRING_KAFKA_BOOTSTRAP_SERVERS": e.Bootstrap,
	}
	maps.Copy(env, e.Variables)
	return env
}

// Cluster is one test's handle to a cluster.
// Its methods report errors with t.Fatal, so call them from the test's goroutine.
type Cluster struct {
	Endpoints
	t       testing.TB
	control controlClient
	mark    *testMark
}

func newCluster(t testing.TB, control controlClient, endpoints Endpoints) *Cluster {
	t.Helper()
	return &Cluster{Endpoints: endpoints, t: t, control: control, mark: beginTest(t, control)}
}

// For marks a subtest on the same cluster, and returns a handle that reports errors to that subtest.
func (c *Cluster) For(t testing.TB) *Cluster {
	t.Helper()
	return newCluster(t, c.control, c.Endpoints)
}

// Setenv sets the variables of [Endpoints.Env] until the test ends. Like t.Setenv, it panics in a parallel test.
func (c *Cluster) Setenv() {
	for name, value := range c.Env() {
		c.t.Setenv(name, value)
	}
}

// Leader returns the node that leads a partition. During an election it waits for the winner.
func (c *Cluster) Leader(topic string, partition int) int {
	c.t.Helper()
	var response struct{ Node int }
	c.call("leader", Fields{"topic": topic, "partition": partition}, &response)
	return response.Node
}

// Fault injects any fault. The fields are nth, times, client, group, topic, partition, ms and error.
func (c *Cluster) Fault(request, effect string, fields Fields) {
	c.t.Helper()
	fault := Fields{"request": request, "effect": effect}
	maps.Copy(fault, fields)
	c.call("fault", fault, nil)
}

// FailNext refuses the next requests of a kind, such as "OffsetCommit".
func (c *Cluster) FailNext(request string, times int) {
	c.t.Helper()
	c.Fault(request, "refuse", Fields{"times": times})
}

// LoseResponse executes the next request of a kind, and closes its connection instead of responding.
func (c *Cluster) LoseResponse(request string) {
	c.t.Helper()
	c.Fault(request, "lose-response", nil)
}

// EndFaults ends all faults for the rest of the test, and waits until the cluster has recovered.
func (c *Cluster) EndFaults() {
	c.t.Helper()
	c.call("end-faults", Fields{}, nil)
}

// Spare keeps the faults of seeds and replay files from these requests, such as "client=shop".
func (c *Cluster) Spare(requests string) {
	c.t.Helper()
	c.call("spare", Fields{"requests": requests}, nil)
}

// Only restricts the faults of seeds and replay files to these requests. Repeated calls add requests.
func (c *Cluster) Only(requests string) {
	c.t.Helper()
	c.call("only", Fields{"requests": requests}, nil)
}

// Kill kills a node as `kill -9` does. The node keeps its data and its port.
func (c *Cluster) Kill(node int) {
	c.t.Helper()
	c.call("kill", Fields{"node": node}, nil)
}

// Restart starts a node again, after killing it if it runs.
func (c *Cluster) Restart(node int) {
	c.t.Helper()
	c.call("restart", Fields{"node": node}, nil)
}

// Isolate isolates a node from clients and other nodes. Its connections stay open and silent.
func (c *Cluster) Isolate(node int) {
	c.t.Helper()
	c.call("isolate", Fields{"node": node}, nil)
}

// Heal reconnects an isolated node.
func (c *Cluster) Heal(node int) {
	c.t.Helper()
	c.call("heal", Fields{"node": node}, nil)
}

// ExpireMember ends the sessions of a group's members with this client.id or member id.
func (c *Cluster) ExpireMember(group, member string) {
	c.t.Helper()
	c.call("expire-member", Fields{"group": group, "member": member}, nil)
}

// Advance skips time on the brokers. Group members do not expire.
func (c *Cluster) Advance(duration time.Duration) {
	c.t.Helper()
	c.call("advance", Fields{"ms": duration.Milliseconds()}, nil)
}

// CreateTopic creates a topic, and waits until all nodes know it.
func (c *Cluster) CreateTopic(name string, partitions int) {
	c.t.Helper()
	c.CreateTopicWith(name, partitions, nil)
}

// CreateTopicWith creates a topic with settings, such as "retention.ms".
func (c *Cluster) CreateTopicWith(name string, partitions int, settings map[string]string) {
	c.t.Helper()
	c.call("create-topic", Fields{"name": name, "partitions": partitions, "settings": settings}, nil)
}

// Timeline returns the timeline so far.
func (c *Cluster) Timeline() json.RawMessage {
	c.t.Helper()
	timeline, err := c.control.get("timeline")
	c.check(err)
	return timeline
}

func (c *Cluster) call(command string, fields Fields, response any) {
	c.t.Helper()
	c.check(c.control.call(command, fields, response))
}

func (c *Cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.mark.recordError(err)
		c.t.Fatalf("highwater: %v", err)
	}
}
