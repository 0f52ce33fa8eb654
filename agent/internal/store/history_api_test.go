package store

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"

	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/cache"
)

// storyAPI is a host's API on its socket, where the edits of a history arrive as kubectl sends them.
type storyAPI struct {
	*agent.Backend
	client *http.Client
	writes chan func()
	author string       // all who call through a socket are one user: the history says who it is
	before cache.Object // what the last write found
	wrote  bool
	end    func()
}

// Write has the history's goroutine write, which is the host's loop.
func (a *storyAPI) Write(_ context.Context, w cache.Write) (written cache.Object, err error) {
	done := make(chan struct{})
	a.writes <- func() {
		defer close(done)
		w.Author = a.author
		a.Loop.Refresh()
		before, _ := a.Loop.Cache.Get(w.Resource, w.Namespace, w.Name)
		if written, err = a.Loop.RouteWrite(w); err == nil {
			a.before, a.wrote = before, true
		}
	}
	<-done
	return written, err
}

func (s *story) serve(h *storyHost) {
	a := &storyAPI{Backend: &agent.Backend{Loop: h.loop}, writes: make(chan func())}
	server, err := api.New(api.Options{Cache: h.loop.Cache, Backend: a, NodeName: h.cfg.Node.Name})
	s.must(err)
	socket := filepath.Join(h.cfg.DataDir, "api")
	listener, err := api.ListenSocket(socket)
	s.must(err)
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(ctx, listener) }()
	a.client = &http.Client{Transport: transport}
	a.end = func() {
		transport.CloseIdleConnections()
		cancel()
		s.must(<-ended)
	}
	h.api = a
}

// send makes a request and turns the host's loop until it is answered.
func (s *story) send(h *storyHost, method, path, contentType string, body []byte) int {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), method, "http://picket"+path, bytes.NewReader(body))
	s.must(err)
	request.Header.Set("Content-Type", contentType)
	type answer struct {
		code int
		text []byte
		err  error
	}
	answers := make(chan answer, 1)
	go func() {
		response, err := h.api.client.Do(request)
		if err != nil {
			answers <- answer{err: err}
			return
		}
		defer func() { _ = response.Body.Close() }()
		text, err := io.ReadAll(response.Body)
		answers <- answer{response.StatusCode, text, err}
	}()
	for {
		select {
		case write := <-h.api.writes:
			write()
		case a := <-answers:
			s.must(a.err)
			if a.code >= 300 && a.code != http.StatusConflict {
				s.fail("%s %s: %s\n%s", method, path, a.text, body)
			}
			return a.code
		}
	}
}

// request sends a change as kubectl does: a new object, a patch of what differs, or all of it, which must be as it was seen.
func (s *story) request(h *storyHost, resource schema.GroupResource, name string, before, changed cache.Object) {
	s.t.Helper()
	path := "/api/v1/namespaces/default/" + resource.Resource
	if resource.Group != "" {
		path = fmt.Sprintf("/apis/%s/v1/namespaces/default/%s", resource.Group, resource.Resource)
	}
	body, err := json.Marshal(changed)
	s.must(err)
	switch {
	case before == nil:
		s.send(h, http.MethodPost, path, "application/json", body)
	case s.random.IntN(3) == 0:
		s.send(h, http.MethodPut, path+"/"+name, "application/json", body)
	default:
		was, err := json.Marshal(before)
		s.must(err)
		patch, err := strategicpatch.CreateTwoWayMergePatch(was, body, before)
		s.must(err)
		s.send(h, http.MethodPatch, path+"/"+name, string(types.StrategicMergePatchType), patch)
	}
}
