// Package core has what all managers share: the store, the API's cache, this host's Node, and access to the loop.
package core

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/internal/podapi"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/runtime"
)

// Env is shared by all managers. OutdatedReason, Hold, RemovedReason, Behind, Objects and Node (except its name) belong to the loop's goroutine, as do
// Commit, CheckWritable and RetryOnConflict. Any goroutine may use the rest; Do runs a function in the loop.
type Env struct {
	Log          *slog.Logger
	Fleet        *fleet.Connection
	Store        *cluster.Store  // the fleet's objects
	Written      objects.Written // package registry maintains it
	State        *state.State
	Cache        *cache.Cache
	Defaults     podapi.Defaults // the objects that every namespace has
	Events       *events.Recorder
	Runtime      ContainerRuntime
	Now          func() time.Time
	LeastWork    time.Duration // minimum duration of paced work; for tests, whose virtual time stands still during work
	Objects      Router
	Requests     chan func()
	Stopped      chan struct{} // closed when the loop has returned and no longer reads Requests
	StartedAt    time.Time
	ContainerdUp atomic.Bool           // containerd is reachable
	Stall        atomic.Pointer[error] // set while a disk hangs for which the loop may be waiting
	PodCIDR      string                // runtime.podCIDR
	UsesBridge   bool                  // runtime.cniConf is not set

	Node           *nodes.Node      // this host's; it is also in hosts.Manager.Nodes
	KnownLevel     uint             // the highest fleet level that this agent supports
	OutdatedReason string           // why this agent plans nothing; "" if it supports the fleet level
	Hold           *fleetlevel.Hold // set while this agent waits for the upgrade of other hosts
	HoldEnded      time.Time        // zero if this agent has had no hold
	RemovedReason  string           // why this host is not in the fleet, "" when it is
	// Behind has the keys of the objects whose last version this host has lost. They are not re-signed, and their pods stay as they are.
	Behind map[string]bool
}

const (
	// Tick is the longest time that the loop sleeps, so that the liveness check can tell an idle loop from a stuck one.
	Tick = 5 * time.Second
	// StallTimeout is how long a request waits for the loop while a disk hangs.
	StallTimeout = 2 * time.Second
	// RuntimeTimeout is the timeout of the agent's own calls to containerd, which may accept a call and never answer.
	RuntimeTimeout = 10 * time.Second
)

// WaitAfterStart waits for a guarantee (see cluster.CatchUp), but only until cluster.SyncTimeout after the agent's start.
func (e *Env) WaitAfterStart(ctx context.Context, need cluster.Guarantee) {
	ctx, cancel := context.WithDeadline(ctx, e.StartedAt.Add(cluster.SyncTimeout))
	defer cancel()
	e.Fleet.CatchUp.Wait(ctx, need)
}

// FleetNow returns the time on the clocks of most hosts.
func (e *Env) FleetNow() time.Time { return e.Now().Add(-e.Fleet.ClockOffset()) }

// DefaultPodSubnets returns the subnets of runtime.podCIDR, which pods use until the host has a pod range.
func (e *Env) DefaultPodSubnets() (list []netip.Prefix) {
	for text := range strings.SplitSeq(e.PodCIDR, ",") {
		if subnet, err := netip.ParsePrefix(text); err == nil { // the configuration was validated
			list = append(list, subnet)
		}
	}
	return list
}

// ContainerRuntime is the part of package runtime that the agent uses. The pods' workers use only pod.Runtime.
type ContainerRuntime interface {
	pod.Runtime
	pod.ContainerLabeler
	Containers(ctx context.Context) ([]runtime.ContainerStatus, error)
	AllUsage(ctx context.Context, ids []string) (map[string]runtime.Usage, error)
	BasicUsage(ctx context.Context, ids []string) (map[string]runtime.Usage, error)
	Traffic(podUIDs []string) map[string][]runtime.Interface
	CountSent(podUID string) (runtime.SentCounter, error)
	PodUIDs(ctx context.Context) ([]string, error)
	Subscribe(ctx context.Context) <-chan runtime.Event
	Version(ctx context.Context) (string, error)
	ImportImages(ctx context.Context) error
	ImageUsage() (count int, bytes int64)
	ImageTraffic() (peers, registries int64)
	ImagesReceived() []runtime.ReceivedImage
	OpenImageBlob(ctx context.Context, digest string) (*runtime.ImageBlob, error)
	ImageStore(ctx context.Context) (string, error)
	PresentImages(ctx context.Context) (map[string]string, error)
	ImageRoomWanted() <-chan struct{}
	NetworkRefused() string
	NetworkRefusalChanges() <-chan struct{}
	TakePassedRules() []string
	NetworkNotReady() error
	PodRangeStatus() runtime.PodRangeStatus
	CheckDefaultRuntime(ctx context.Context) (problem string, err error)
	LayerUsage(ctx context.Context, id string) (int64, error)
	FlushLog(ctx context.Context, id string) error
	Attach(ctx context.Context, id string, a runtime.AttachConfig) error
	Dial(ctx context.Context, p runtime.PodConfig, port uint16) (net.Conn, error)
	CollectImages(ctx context.Context, pinned []string) (runtime.ImageCollection, error)
	ListImages(ctx context.Context, pinned []string) (runtime.ImageInventory, error)
	RemoveImage(ctx context.Context, digest string, listed time.Time) error
	ResolveImage(ctx context.Context, r runtime.ImageRequest) (runtime.ResolvedImage, error)
	ImportImage(ctx context.Context, archive io.Reader, size int64) ([]runtime.ImportedImage, error)
	Close() error
}

// Router passes stored objects to the managers that they concern. The loop implements it. All calls are synchronous.
type Router interface {
	// BeforePut is called before user objects are written. An error cancels the write.
	BeforePut() error
	// BeforeCommit returns the writes, plus further writes that belong in the same transaction.
	BeforeCommit([]cluster.Write) []cluster.Write
	// Apply applies one stored object.
	Apply(cluster.Object) error
	// ApplyAll applies stored objects, and reports those that cannot be read.
	ApplyAll([]cluster.Object)
	// Refresh applies the objects that other hosts have written.
	Refresh()
}

// Warn reports a problem of this host in the log and as an event of its Node. It is safe for concurrent use.
func (e *Env) Warn(reason string, err error) {
	e.Log.Warn("problem on this host", "reason", reason, "error", err)
	e.Events.Record(e.Node.Reference(), corev1.EventTypeWarning, reason, err.Error())
}

// ReportFailure is Warn for an operation that is retried. It logs an error, so the failure becomes a condition if it recurs (health.Failures).
func (e *Env) ReportFailure(reason string, err error) {
	e.Log.Error("operation failed", "reason", reason, "error", err)
	e.Events.Record(e.Node.Reference(), corev1.EventTypeWarning, reason, err.Error())
}

// Do runs f in the loop, waits for it and returns its error. If ctx is done first, f may still run. A panic in f is returned as an error.
// A request to the API that can be cancelled also ends, with the path, while the loop waits for a disk that hangs.
func (e *Env) Do(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	call := func() {
		if err := e.Recover(func() { done <- f() }); err != nil {
			done <- err
		}
	}
	var check <-chan time.Time
	if ctx.Value(http.ServerContextKey) != nil && ctx.Done() != nil {
		ticker := time.NewTicker(StallTimeout)
		defer ticker.Stop()
		check = ticker.C
	}
	for requests, stopped := e.Requests, e.Stopped; ; {
		select {
		case requests <- call:
			requests, stopped = nil, nil
		case err := <-done:
			return err
		case <-stopped:
			return apierrors.NewServiceUnavailable("picketd is shutting down")
		case <-ctx.Done():
			return ctx.Err()
		case <-check:
			if cause := e.Stall.Load(); cause != nil {
				return apierrors.NewServiceUnavailable(fmt.Sprintf("picketd on %s is blocked, because %v. Check the disk with: dmesg | tail", e.Node.Name, *cause))
			}
		}
	}
}

// Inform reports a normal event of this host in the log and as an event of its Node.
func (e *Env) Inform(reason, message string) {
	e.Log.Info(message, "reason", reason)
	e.Events.Record(e.Node.Reference(), corev1.EventTypeNormal, reason, message)
}
