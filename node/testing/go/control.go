package highwater

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// requestTimeout exceeds the time for which a cluster waits for its own recovery.
const requestTimeout = 90 * time.Second

// transport ignores HTTP_PROXY and mocks of the default transport, and leaves no idle goroutines for leak detectors.
var transport = &http.Transport{DisableKeepAlives: true}

// Fields holds the JSON fields of a request to the control API, such as the selectors of a fault.
type Fields map[string]any

// controlClient is a client of one cluster's control API.
type controlClient struct{ url string }

// call posts a command, and decodes the JSON response into response unless that is nil.
func (c controlClient) call(command string, fields Fields, response any) error {
	body, err := c.post(command, fields, requestTimeout)
	if err != nil || response == nil {
		return err
	}
	return json.Unmarshal(body, response)
}

func (c controlClient) post(command string, fields Fields, timeout time.Duration) ([]byte, error) {
	body, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	client := http.Client{Transport: transport, Timeout: timeout}
	return readBody(client.Post(c.url+"/"+command, "application/json", bytes.NewReader(body)))
}

func (c controlClient) get(path string) ([]byte, error) {
	client := http.Client{Transport: transport, Timeout: requestTimeout}
	return readBody(client.Get(c.url + "/" + path))
}

func readBody(response *http.Response, err error) ([]byte, error) {
	if err != nil {
		return nil, fmt.Errorf("the cluster does not respond: %w", err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		return nil, errors.New(string(bytes.TrimSpace(body)))
	}
	return body, err
}
