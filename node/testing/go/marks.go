package highwater

import (
	"bytes"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// runningTests maps each markKey to its *testMark, so that several helpers can mark the same test.
var runningTests sync.Map

type markKey struct {
	t       testing.TB
	control controlClient
}

// testMark is a test that has begun on a cluster.
type testMark struct {
	markKey
	// firstError is set only if a call of this package failed the test. The testing package does not expose other
	// errors, so `highwater test` reads those from the output.
	firstError atomic.Pointer[string]
}

// testName qualifies a test's name with its import path, because several packages may have the same test.
func testName(t testing.TB) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		if path, ok := strings.CutSuffix(info.Path, ".test"); ok {
			return path + "." + t.Name()
		}
	}
	return t.Name()
}

// beginTest marks the start of a test, and registers a cleanup that marks its end. Marks never fail a test.
func beginTest(t testing.TB, control controlClient) *testMark {
	t.Helper()
	mark := &testMark{markKey: markKey{t, control}}
	if existing, ok := runningTests.LoadOrStore(mark.markKey, mark); ok {
		return existing.(*testMark)
	}
	if err := control.call("begin-test", Fields{"test": testName(t)}, nil); err != nil {
		mark.warn(err.Error())
	}
	t.Cleanup(mark.end)
	return mark
}

func (m *testMark) recordError(err error) {
	if !m.t.Failed() {
		message := err.Error()
		m.firstError.CompareAndSwap(nil, &message)
	}
}

func (m *testMark) end() {
	m.t.Helper()
	runningTests.Delete(m.markKey)
	hasFailed := m.t.Failed() || isPanicking()
	fields := Fields{"test": testName(m.t), "error": m.firstError.Load()}
	if hasFailed {
		if report, err := m.control.post("failed", fields, requestTimeout); err != nil {
			m.warn("There is no timeline: " + err.Error())
		} else if len(report) > 0 {
			m.t.Log(string(report))
		}
	}
	var response struct {
		Unfired       []string `json:"unmet"`
		RecoveryError string   `json:"recovery_error"`
	}
	fields["failed"] = hasFailed
	if m.t.Skipped() {
		fields["skipped"] = true
	}
	if err := m.control.call("end-test", fields, &response); err != nil {
		m.warn(err.Error())
	}
	for _, fault := range response.Unfired {
		m.warn("This fault never fired: " + fault)
	}
	if response.RecoveryError != "" {
		m.warn(response.RecoveryError)
	}
}

func (m *testMark) warn(message string) {
	m.t.Helper()
	m.t.Log("highwater: warning:", message)
}

// isPanicking reports whether the calling cleanup runs because its test panics.
// The testing package marks such a test as failed only after its cleanups.
func isPanicking() bool {
	return bytes.Contains(debug.Stack(), []byte("\npanic("))
}
