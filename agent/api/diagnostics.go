package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/pprof"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/api/internal/stream"
	"github.com/picketd/picket/internal/sys/chans"
)

// Diagnostics gives access to the agent's own log and configuration.
type Diagnostics struct {
	// Log is nil if the agent keeps no log.
	Log AgentLog
	// Config returns the configuration, as a value with yaml tags.
	Config func() any
}

// AgentLog is the stored log of an agent.
type AgentLog interface {
	// Copy writes the selected lines to w. With Follow it continues until ctx ends.
	Copy(ctx context.Context, opts *corev1.PodLogOptions, w io.Writer) error
	// Err returns why the newest lines are not saved, or nil.
	Err() error
}

// maxCPUProfile bounds a CPU profile, in seconds.
const maxCPUProfile = 60

// diagnosticParts has the handler of each {part} of route.NodePart.
var diagnosticParts = map[string]func(nodeDiagnostics, http.ResponseWriter, *call) error{
	"log":        nodeDiagnostics.serveLog,
	"config":     nodeDiagnostics.serveConfig,
	"events":     nodeDiagnostics.serveEvents,
	"cpu":        nodeDiagnostics.serveCPUProfile,
	"heap":       serveProfile("heap", 0),
	"goroutines": serveProfile("goroutine", 1), // 2 would print the arguments of functions
}

// nodeDiagnostics serves route.NodePart, for this host or by forwarding.
type nodeDiagnostics struct {
	*hostClient
	local *Diagnostics // nil disables the paths
}

func (s *Server) serveNodePart(w http.ResponseWriter, c *call) error {
	d, node, answer := s.nodes, c.PathValue("node"), diagnosticParts[c.PathValue("part")]
	if answer == nil || d.local == nil {
		return response.ErrNoSuchPath()
	}
	release, err := acquireSlot(s.slots.longRunning, c)
	if err != nil {
		return err
	}
	defer release()
	setDeadlines(w, time.Time{}, time.Time{})
	defer s.certificates.cancelOnRevocation(c)()
	if node == d.node {
		return answer(d, w, c)
	}
	return d.forwardToNode(w, c, node)
}

func (d nodeDiagnostics) forwardToNode(w http.ResponseWriter, c *call, node string) error {
	if _, known := d.cache.Get(corev1.Resource("nodes"), "", node); !known || d.fleet == nil {
		return apierrors.NewNotFound(corev1.Resource("nodes"), node)
	}
	err := d.forwardWithoutBody(w, c, node)
	u, ok := errors.AsType[*unreachableError](err)
	switch {
	case !ok:
		return err
	case u.code == http.StatusForbidden:
		return response.Errorf(u.code, metav1.StatusReasonForbidden, "%v%s. You can also run it on %s", u, u.advice, node)
	}
	return response.Errorf(u.code, metav1.StatusReasonServiceUnavailable,
		"%v; try again when it is Ready, or log in to %s and run journalctl -u picketd (without systemd, read log/picketd.log in dataDir)", u, node)
}

func (d nodeDiagnostics) serveLog(w http.ResponseWriter, c *call) error {
	log := d.local.Log
	if log == nil {
		return response.Errorf(http.StatusNotImplemented, "NotImplemented", "picketd on %s does not keep a log", d.node)
	}
	opts, err := logOptions(c.URL.Query(), d.node)
	if err != nil {
		return err
	}
	if err := log.Err(); err != nil {
		response.Warn(w, []string{fmt.Sprintf("%s keeps its most recent log lines in memory only: %v", d.node, err)})
	}
	out := &logWriter{w: w}
	err = log.Copy(c.Context(), opts, out)
	err = cmp.Or(stream.Interruption(c.Context()), err)
	if err != nil && out.started {
		abortResponse()
	}
	return err
}

func (d nodeDiagnostics) serveConfig(w http.ResponseWriter, _ *call) error {
	text, err := yaml.Marshal(d.local.Config())
	if err != nil {
		return err
	}
	response.Start(w, http.StatusOK, "application/yaml")
	_, _ = flushingWriter{w}.Write(text) // the client may be gone
	return nil
}

// serveEvents lists the events that this host stores. An ordinary list of events asks every host of the fleet.
func (d nodeDiagnostics) serveEvents(w http.ResponseWriter, _ *call) error {
	response.JSON(flushingWriter{w}, http.StatusOK, map[string]any{
		"apiVersion": "v1", "kind": "EventList", "items": d.cache.List(corev1.Resource("events"), "", nil, nil),
	})
	return nil
}

func serveProfile(name string, debug int) func(nodeDiagnostics, http.ResponseWriter, *call) error {
	return func(_ nodeDiagnostics, w http.ResponseWriter, _ *call) error {
		response.Start(w, http.StatusOK, "application/octet-stream")
		_ = pprof.Lookup(name).WriteTo(flushingWriter{w}, debug) // the client may be gone
		return nil
	}
}

func (d nodeDiagnostics) serveCPUProfile(w http.ResponseWriter, c *call) error {
	query := queryParser{values: c.URL.Query()}
	seconds := ptr.Deref(query.parseInt("seconds", 1), 1)
	if len(query.errs) > 0 || seconds > maxCPUProfile {
		return apierrors.NewBadRequest(fmt.Sprintf("seconds must be a number from 1 to %d", maxCPUProfile))
	}
	var profile strings.Builder
	if err := pprof.StartCPUProfile(&profile); err != nil {
		return response.Errorf(http.StatusConflict, metav1.StatusReasonConflict, "%s is already recording a CPU profile: try again later", d.node)
	}
	chans.Sleep(c.Context(), time.Duration(seconds)*time.Second)
	pprof.StopCPUProfile()
	if err := stream.Interruption(c.Context()); err != nil {
		return err
	}
	response.Start(w, http.StatusOK, "application/octet-stream")
	_, _ = io.WriteString(flushingWriter{w}, profile.String()) // the client may be gone
	return nil
}
