package pod

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime"
)

// Runtime lists the calls of package runtime that a worker makes; runtime/runtimetest has a fake. All calls are idempotent and return
// the sentinel errors of package runtime.
type Runtime interface {
	// EnsureImage makes sure that the image is present and unpacked, following the pull policy.
	EnsureImage(ctx context.Context, req runtime.ImageRequest) (runtime.Image, error)
	// MountImage mounts the file system of an image read-only at dir, until TearDownPod. It returns ErrNotFound if the image is gone.
	MountImage(ctx context.Context, podUID, ref, dir string) error
	// SetUpPod creates the pod's namespaces and network, or finds the ones that exist.
	SetUpPod(ctx context.Context, pod runtime.PodConfig) (runtime.PodStatus, error)
	// UnpublishPorts frees the host ports that SetUpPod published for the pod; the rest of its network stays.
	UnpublishPorts(ctx context.Context, pod runtime.PodConfig) error
	// TearDownPod removes the pod's namespaces, network and cgroup. Its containers must be gone.
	TearDownPod(ctx context.Context, pod runtime.PodConfig) error
	// CreateContainer creates snapshot, container and task; the process is not started.
	CreateContainer(ctx context.Context, c runtime.ContainerConfig) error
	// StartContainer starts the created task's process. Its exit arrives as an Event.
	StartContainer(ctx context.Context, id string) error
	// SignalContainer sends a signal to the container's init process ("SIGTERM"; "" is the image's StopSignal or SIGTERM).
	SignalContainer(ctx context.Context, id, signal string) error
	// RemoveContainer deletes task (killing what still runs), container and snapshot. Logs stay.
	RemoveContainer(ctx context.Context, id string) error
	// ContainerStatus reads one container.
	ContainerStatus(ctx context.Context, id string) (runtime.ContainerStatus, error)
	// Exec runs a command in the container and returns its exit code.
	Exec(ctx context.Context, id string, e runtime.ExecConfig) (int, error)
}

// Objects finds the ConfigMaps and Secrets a pod refers to. Safe for concurrent use; what it returns must not be changed.
type Objects interface {
	ConfigMap(namespace, name string) (*corev1.ConfigMap, bool)
	Secret(namespace, name string) (*corev1.Secret, bool)
}

// Tags says which images the tags in a pod's template mean. Safe for concurrent use.
type Tags interface {
	// Digest returns what a reference of the pod means on all hosts; "" if each host does as its pull policy says. known is false while nobody
	// has told that yet.
	Digest(pod *corev1.Pod, ref string) (digest string, known bool)
	// Await is Digest for a caller that waits until it is known, or ctx ends.
	Await(ctx context.Context, pod *corev1.Pod, ref string) (digest string)
	// Found is called with the digest of an image that this host has chosen by itself. It must not block.
	Found(pod *corev1.Pod, ref, digest string)
}

// Host describes the machine to the pods on it.
type Host struct {
	NodeName string
	Hostname string
	IPs      []string // status.hostIPs, first is status.hostIP
	// Allocatable is what resourceFieldRef returns for limits that are not set. oom_score_adj is computed from it, too.
	Allocatable corev1.ResourceList
}

// Config holds the settings that all workers of an agent share.
type Config struct {
	Runtime Runtime
	Objects Objects
	Tags    Tags // nil: the registry decides what a tag means, host by host
	Host    func() Host
	// Dir holds one directory per pod uid: volumes, etc-hosts, termination logs, status.json. Owned by the worker.
	Dir string
	// SeccompDir holds the host's seccomp profiles, for seccompProfile.localhostProfile.
	SeccompDir string
	// PodLogs and ContainerLogs are the kubelet's /var/log/pods and /var/log/containers.
	PodLogs       string
	ContainerLogs string
	// ExpiringLogs keeps the logs of old attempts and removed pods for log shippers. nil: they are removed at once.
	ExpiringLogs *ExpiringLogs
	// FlushLog waits until the log of a container that has exited is complete. nil: the log is read as it is.
	FlushLog func(ctx context.Context, id string) error
	// LongIDs: the containers of pods that start from now on get ids of 64 hexadecimal digits. Only releases that know fleet level 6
	// can adopt them.
	LongIDs atomic.Bool
	Log     *slog.Logger
	// Prefetch holds one value for each image that is being pulled in StageImages: its capacity limits how many are pulled at once.
	// nil: no limit.
	Prefetch chan struct{}
	// OnlyFromRegistry reports whether no part of a pod's images may come from other hosts. nil: any may.
	OnlyFromRegistry func(pod *corev1.Pod) bool
	// Checks limits how many probes run at once. nil: no limit.
	Checks *Checks
	// OnPrepared is called when the progress of a pod that may not run yet (Begin.Stage) changes. prepared: everything that can be
	// created before the pod runs exists. trouble is the error that prevents it ("CamelCaseReason: message"), "" for none. It must
	// not block.
	OnPrepared func(uid string, prepared bool, trouble string)
	// OnStatus is called with a private copy after every change of a pod's status. It must not block.
	OnStatus func(uid string, status corev1.PodStatus)
	// OnEvent reports what happens in a pod as kubectl describe shows it (type Normal|Warning, CamelCase reason). Must not block.
	OnEvent func(pod *corev1.Pod, eventType, reason, message string)
	// OnEnded is called once, when a stopped pod's last process has exited and its host ports are free: another pod may take its
	// place. OnStatus follows. The pod's remains are removed afterwards. It must not block.
	OnEnded func(uid string)
	// OnGone is called once, when everything of a stopped pod (containers, namespaces, volumes) has been removed.
	OnGone func(uid string)
}

// Stop tells a worker to end its pod.
type Stop struct {
	// Deadline is when SIGKILL follows. The caller decides on it and saves it before it calls the worker.
	Deadline time.Time
	Reason   string
	// Linger is how long the pod's containers, network and volumes are kept after its last process has exited, so that the next pod
	// can start first.
	Linger time.Duration
}

// Begin is the state that a worker begins with.
type Begin struct {
	// Adopted are the pod's containers that an earlier agent created, as containerd reports them.
	Adopted []runtime.ContainerStatus
	// Stop is set if the pod was already being stopped.
	Stop *Stop
	// Stage is how far the pod may go, until Prepare or Release.
	Stage Stage
	// OldPodWrites lists the WritableHostPaths of the pods that a warm pod will replace.
	OldPodWrites []string
}
