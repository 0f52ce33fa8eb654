package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/picketd/picket/scripts/lab"
)

// requestTimeout is generous, because the machine may be saturated.
const requestTimeout = 30 * time.Second

// door is a client of a door's API. It keeps a connection to the unix socket, so it causes no traffic on the wire.
type door struct {
	name   string
	client *http.Client
}

func newDoor(h *lab.Host) door {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", h.Socket)
	}
	return door{h.Name, &http.Client{Timeout: requestTimeout, Transport: &http.Transport{DialContext: dial, DisableCompression: true}}}
}

func (d door) get(ctx context.Context, path string, into any) error {
	body, err := d.do(ctx, http.MethodGet, path, "")
	if err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}

// apply is a server-side apply, which can be repeated after a timeout.
func (d door) apply(ctx context.Context, path, manifest string) error {
	_, err := d.do(ctx, http.MethodPatch, path+"?fieldManager=scale", manifest)
	return err
}

func (d door) do(ctx context.Context, method, path, manifest string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+d.name+path, strings.NewReader(manifest))
	if err != nil {
		return nil, err
	}
	if manifest != "" {
		request.Header.Set("Content-Type", "application/apply-patch+yaml")
	}
	response, err := d.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s responded with %s: %s", d.name, response.Status, body)
	}
	return body, err
}
