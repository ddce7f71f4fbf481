package highwater

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
)

// clusterProcess is a `highwater test --serve` process.
// It exits when its standard input closes, so it cannot outlive the tests.
type clusterProcess struct {
	command   *exec.Cmd
	stdin     io.Closer
	stderr    bytes.Buffer
	control   controlClient
	endpoints Endpoints
}

func startProcess(flags []string) (*clusterProcess, error) {
	binary := os.Getenv("HIGHWATER_BIN")
	if binary == "" {
		binary = "highwater"
	}
	p := &clusterProcess{command: exec.Command(binary, append([]string{"test", "--serve"}, flags...)...)}
	p.declareCacheInputs()
	p.command.Stderr = &p.stderr
	stdout, err := p.command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if p.stdin, err = p.command.StdinPipe(); err != nil {
		return nil, err
	}
	if err := p.command.Start(); err != nil {
		return nil, fmt.Errorf("%w: install highwater, or set HIGHWATER_BIN to its path", err)
	}
	var description struct {
		Endpoints
		URL string `json:"url"`
	}
	if err := json.NewDecoder(stdout).Decode(&description); err != nil {
		if exitErr := p.stop(); exitErr != nil {
			err = exitErr
		}
		return nil, fmt.Errorf("the cluster did not start: %w", err)
	}
	if description.FaultFreeBootstrap == "" {
		return nil, errors.Join(fmt.Errorf("%s is too old: install release 0.2.0 or later", binary), p.stop())
	}
	p.control = controlClient{description.URL}
	p.endpoints = description.Endpoints
	return p, nil
}

// declareCacheInputs accesses the inputs of the process, which makes them part of the key of Go's test cache.
// Otherwise `go test` would report a cached pass for another seed, binary or replay file.
// Go records such accesses only while tests run, and not before m.Run in TestMain.
func (p *clusterProcess) declareCacheInputs() {
	_ = os.Getenv(runURLVariable)
	_ = os.Getenv("HIGHWATER_BIN")
	for i, argument := range p.command.Args {
		path, isReplay := strings.CutPrefix(argument, "--replay=")
		if isReplay || (i > 0 && p.command.Args[i-1] == "--replay") {
			_, _ = os.Stat(path)
		}
	}
}

// checkReplay returns an error if the cluster replays a file and none of the file's faults has fired.
func (p *clusterProcess) checkReplay() error {
	var response struct {
		ReplayError string `json:"replay_error"`
	}
	if err := p.control.call("check-replay", Fields{}, &response); err != nil {
		return err
	}
	if response.ReplayError != "" {
		return errors.New(response.ReplayError)
	}
	return nil
}

func (p *clusterProcess) stop() error {
	if err := errors.Join(p.stdin.Close(), p.command.Wait()); err != nil {
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(p.stderr.Bytes()))
	}
	_, err := p.stderr.WriteTo(os.Stderr)
	return err
}

func (p *clusterProcess) hasStopped() bool {
	return p.command.ProcessState != nil
}
