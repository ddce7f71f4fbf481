// Package highwater provides Kafka-compatible clusters for tests, with faults that can be replayed.
//
//	func TestBilling(t *testing.T) {
//		kafka := highwater.Start(t)
//		kafka.Send("orders", "order-1", "paid")
//		runBilling(kafka.Brokers())
//		kafka.AssertAtLeastOnce("invoices", highwater.Keys("order-1"))
//	}
//
// [Start] gives a test its own cluster, [StartShared] starts one for a package, and [Attach] uses the cluster of
// `highwater test`. A parallel test calls t.Parallel first, so that it does not count as running while it is paused.
//
// The package runs the binary in HIGHWATER_BIN, or else `highwater` from the PATH.
package highwater

import (
	"errors"
	"fmt"
	"os"
	"testing"
)

// runURLVariable holds the control URL of the cluster that `highwater test` has started.
const runURLVariable = "HIGHWATER_TEST_URL"

// Start starts a cluster that stops when the test and its subtests have ended.
// It takes flags of `highwater test`, such as "--nodes=3".
// With "--replay=FILE", the test fails if none of the file's faults fires.
func Start(t testing.TB, flags ...string) *Cluster {
	t.Helper()
	process, err := startProcess(flags)
	if err != nil {
		t.Fatalf("highwater: %v", err)
	}
	t.Cleanup(func() {
		t.Helper()
		if err := process.stop(); err != nil {
			t.Errorf("highwater: %v", err)
		}
	})
	cluster := newCluster(t, process.control, process.endpoints)
	t.Cleanup(func() {
		t.Helper()
		// A test that ended early may not have reached the fault.
		if t.Failed() || t.Skipped() || isPanicking() {
			return
		}
		if err := process.checkReplay(); err != nil {
			cluster.mark.recordError(err)
			t.Errorf("highwater: %v", err)
		}
	})
	return cluster
}

// Attach marks the test on the cluster that `highwater test` has started for this run, and returns that cluster.
func Attach(t testing.TB) *Cluster {
	t.Helper()
	control := controlClient{os.Getenv(runURLVariable)}
	if control.url == "" {
		t.Fatal("highwater: there is no cluster to attach to: run `highwater test -- go test`, or use Start")
	}
	cluster := newCluster(t, control, Endpoints{})
	cluster.call("describe", Fields{}, &cluster.Endpoints)
	return cluster
}

// Mark notifies `highwater test` of the start and end of a test that finds its cluster in KAFKA_BROKERS.
// It does nothing outside of `highwater test`, so the suite still runs against any other broker.
func Mark(t testing.TB) {
	t.Helper()
	if url := os.Getenv(runURLVariable); url != "" {
		beginTest(t, controlClient{url})
	}
}

// Shared is a cluster for all tests of a package.
type Shared struct {
	Endpoints
	process *clusterProcess
}

// StartShared starts a cluster from TestMain. It takes the same flags as [Start].
func StartShared(flags ...string) (*Shared, error) {
	process, err := startProcess(flags)
	if err != nil {
		return nil, fmt.Errorf("highwater: %w", err)
	}
	return &Shared{Endpoints: process.endpoints, process: process}, nil
}

// For marks a test on the shared cluster, and returns a handle that reports errors to that test.
func (s *Shared) For(t testing.TB) *Cluster {
	t.Helper()
	s.process.declareCacheInputs()
	return newCluster(t, s.process.control, s.Endpoints)
}

// Run sets the cluster's environment variables, runs the tests, closes the cluster, and returns the code for os.Exit.
func (s *Shared) Run(m *testing.M) int {
	var err error
	for name, value := range s.Env() {
		err = errors.Join(err, os.Setenv(name, value))
	}
	code := m.Run()
	if err = errors.Join(err, s.Close()); err != nil {
		fmt.Fprintln(os.Stderr, "highwater:", err)
		return max(code, 1)
	}
	return code
}

// Close stops the cluster. It returns an error if the cluster replays a file and none of the file's faults has fired.
// Later calls do nothing.
func (s *Shared) Close() error {
	if s.process.hasStopped() {
		return nil
	}
	return errors.Join(s.process.checkReplay(), s.process.stop())
}
