package api

import (
	"context"
	"io"
	"net"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Backend executes writes and gives access to containers. Errors that the client should see are of type apierrors.StatusError.
type Backend interface {
	// Write makes the change durable and visible in the cache before it returns. It returns the object as cached (for a deletion
	// the last state), with the resourceVersion of the change.
	Write(ctx context.Context, w cache.Write) (cache.Object, error)
	// Logs copies a container's log to w until its end or, with Follow, until ctx ends. opts.Container exists in the pod.
	Logs(ctx context.Context, pod *corev1.Pod, opts *corev1.PodLogOptions, w io.Writer) error
	// Exec runs a command in a container. It returns the exit code, or an error when the command could not run.
	Exec(ctx context.Context, pod *corev1.Pod, container string, e Exec) (int, error)
	// Attach connects streams to the new output and the stdin, if any, of a running container, until it exits or ctx is done.
	Attach(ctx context.Context, pod *corev1.Pod, container string, streams Streams) error
	// Dial connects to a TCP port of a pod, from within the pod's network.
	Dial(ctx context.Context, pod *corev1.Pod, port uint16) (net.Conn, error)
	// Why returns the progress of a DaemonSet's rollout and what each host waits for, or NotFound.
	Why(ctx context.Context, daemonSet types.NamespacedName) (*whyinfo.Why, error)
	// Usage measures this host. Depending on kind, it returns one NodeMetrics or a PodMetrics for each running pod. The caller owns the
	// objects. It returns ErrNotMeasured until the first measurement is complete.
	Usage(ctx context.Context, kind string) ([]cache.Object, error)
}

// Exec is a command to run with its streams.
type Exec struct {
	Command []string
	Streams
}

// Streams are a client's standard streams.
type Streams struct {
	TTY    bool
	Stdin  io.Reader // nil: none
	Stdout io.Writer // nil: discarded
	Stderr io.Writer
	Resize <-chan TerminalSize // nil without a terminal; closed when the client sends no more
}

// TerminalSize is in characters.
type TerminalSize = struct{ Width, Height uint16 }
