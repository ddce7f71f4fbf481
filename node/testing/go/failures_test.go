package highwater_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"highwater"
)

// TestFailing fails on purpose. The other tests in this file run it in a child process.
func TestFailing(t *testing.T) {
	if os.Getenv("RUN_FAILING_TESTS") == "" {
		t.Skip("runs only in a child process")
	}
	missing := highwater.Values("salad").Within(50 * time.Millisecond)
	t.Run("own-loss", func(t *testing.T) { highwater.Start(t).AssertAtLeastOnce("orders", missing) })
	t.Run("own-replay", func(t *testing.T) { highwater.Start(t, replayFlag(t)) })
	t.Run("own-skip", func(t *testing.T) { highwater.Start(t, replayFlag(t)); t.Skip() })
	t.Run("own-typo", func(t *testing.T) { highwater.Start(t).LoseResponse("EndTxn") })
	t.Run("own-panic", func(t *testing.T) { highwater.Start(t); panic("no database") })
	t.Run("run-pass", func(t *testing.T) { highwater.Mark(t); highwater.Attach(t).Send("orders", "", "pizza") })
	t.Run("run-loss", func(t *testing.T) { highwater.Attach(t).WaitFor("orders", missing) })
	t.Run("run-cleanup", func(t *testing.T) { highwater.Mark(t); t.Cleanup(func() { t.Error("still connected") }) })
}

func TestFailedTestsLeaveTimelines(t *testing.T) {
	dir := t.TempDir()
	output := runFailing(t, dir, "own")
	assertContains(t, output, "salad", "FAIL: TestFailing/own-replay", "SKIP: TestFailing/own-skip", "This fault never fired")
	timelines, err := filepath.Glob(filepath.Join(dir, "highwater-test", "*.html"))
	assertEqual(t, err, nil)
	assertEqual(t, len(timelines), 3)
	assertContains(t, fmt.Sprint(timelines), "loss", "replay", "panic")
}

func TestTheRunReportsMarkedTests(t *testing.T) {
	binary := os.Getenv("HIGHWATER_BIN")
	if binary == "" {
		binary = "highwater"
	}
	output := runFailing(t, t.TempDir(), "run", binary, "test", "--json", "--")
	var report struct {
		FailedTests []string `json:"failed_tests"`
	}
	assertEqual(t, json.Unmarshal([]byte(output), &report), nil)
	slices.Sort(report.FailedTests)
	// The package's path depends on the module in which these tests run.
	type local struct{}
	parent := strings.TrimSuffix(reflect.TypeOf(local{}).PkgPath(), "_test") + ".TestFailing"
	assertEqual(t, report.FailedTests, []string{parent + "/run-cleanup", parent + "/run-loss"})
}

func TestASharedReplayFailsOnCloseIfNoFaultFired(t *testing.T) {
	cluster, err := highwater.StartShared(replayFlag(t))
	assertEqual(t, err, nil)
	t.Run("passes", func(t *testing.T) { cluster.For(t) })
	assertContains(t, fmt.Sprint(cluster.Close()), "refunds")
	assertEqual(t, cluster.Close(), nil)
}

func TestTheTestCacheDependsOnTheSeedAndTheReplayFile(t *testing.T) {
	self, err := os.Executable()
	assertEqual(t, err, nil)
	inputsOf := func(test string) string {
		// `go test` computes its cache key from this log.
		command := exec.Command(self, "-test.testlogfile=inputs", "-test.run="+test)
		command.Dir = t.TempDir()
		command.Env = append(os.Environ(), "RUN_FAILING_TESTS=1")
		assertEqual(t, command.Run(), nil)
		inputs, err := os.ReadFile(filepath.Join(command.Dir, "inputs"))
		assertEqual(t, err, nil)
		return string(inputs)
	}
	assertContains(t, inputsOf("^TestSubtestsOfASharedCluster"), "getenv HIGHWATER_TEST_URL")
	assertEqual(t, regexp.MustCompile(`stat .*faults\.toml`).MatchString(inputsOf("^TestFailing$/^own-skip")), true)
}

func TestStartErrorsGiveTheReason(t *testing.T) {
	_, err := highwater.StartShared("--set=num.partitions=many")
	assertContains(t, fmt.Sprint(err), "num.partitions")
	t.Setenv("HIGHWATER_BIN", filepath.Join(t.TempDir(), "missing"))
	_, err = highwater.StartShared()
	assertContains(t, fmt.Sprint(err), "set HIGHWATER_BIN")
}

// runFailing runs the subtests of TestFailing that have the prefix, under an optional wrapper, and returns the output.
func runFailing(t *testing.T, dir, prefix string, wrapper ...string) string {
	t.Helper()
	self, err := os.Executable()
	assertEqual(t, err, nil)
	arguments := append(wrapper, self, "-test.v", "-test.run=^TestFailing$/^"+prefix)
	command := exec.Command(arguments[0], arguments[1:]...)
	command.Dir = dir
	command.Env = append(os.Environ(), "RUN_FAILING_TESTS=1")
	output, err := command.Output()
	if err == nil {
		t.Fatalf("the tests passed:\n%s", output)
	}
	return string(output)
}

func replayFlag(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "faults.toml")
	faults := "fault = [{request = 'Produce', topic = 'refunds', effect = 'refuse'}]"
	assertEqual(t, os.WriteFile(path, []byte(faults), 0o600), nil)
	return "--replay=" + path
}

func assertContains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}
