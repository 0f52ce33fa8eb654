package pod

import (
	"context"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/runtime"
)

// Runtime lists the calls of package runtime that a worker makes; runtime/runtimetest has a fake. All calls are idempotent and return
// the sentinel errors of package runtime.
type Runtime interface {
	// EnsureImage makes sure that the image is present and unpacked, following the pull policy.
	EnsureImage(ctx context.Context, req runtime.ImageRequest) (runtime.Image, error)
	// MountImage mounts the file system of an image read-only at dir, until TearDownPod. It returns ErrNotFound if the image is gone.
	MountImage(ctx context.Context, podUID, ref, dir string) error
	// ImageHealthCheck returns the HEALTHCHECK of an image; zero if it has none. It returns ErrNotFound if the image is gone.
	ImageHealthCheck(ctx context.Context, ref string) (runtime.HealthCheck, error)
	// SetUpPod creates the pod's namespaces and network, or finds the ones that exist.
	SetUpPod(ctx context.Context, pod runtime.PodConfig) (runtime.PodStatus, error)
	// UnpublishPorts frees the host ports that SetUpPod published for the pod; the rest of its network stays.
	UnpublishPorts(ctx context.Context, pod runtime.PodConfig) error
	// AwaitUnsent waits until the last data of the pod's TCP connections has arrived, and returns the bytes that have not.
	AwaitUnsent(ctx context.Context, podUID string) (remaining int, err error)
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
	// RemoveLayers removes the files that containers have left in the groups that match, see runtime.ContainerConfig.Layers.
	RemoveLayers(ctx context.Context, matches func(name string) bool) error
	// ContainerStatus reads one container.
	ContainerStatus(ctx context.Context, id string) (runtime.ContainerStatus, error)
	// Exec runs a command in the container and returns its exit code.
	Exec(ctx context.Context, id string, e runtime.ExecConfig) (int, error)
}

// Objects finds the ConfigMaps and Secrets a pod refers to. It is safe for concurrent use; the results must not be modified.
type Objects interface {
	ConfigMap(namespace, name string) (*corev1.ConfigMap, bool)
	Secret(namespace, name string) (*corev1.Secret, bool)
}

// revisionObjects are Objects whose contents depend on the pod's revision. The methods return nil if the object does not exist, and an
// error if its content is unknown, so that an optional object is not taken as empty.
type revisionObjects interface {
	ConfigMapFor(pod *corev1.Pod, name string) (*corev1.ConfigMap, error)
	SecretFor(pod *corev1.Pod, name string) (*corev1.Secret, revisionmeta.State, error)
}

// Tags resolves the image tags in a pod's template to digests. It is safe for concurrent use.
type Tags interface {
	// Digest returns the digest that all hosts use for a reference, or "" if each host follows the pull policy. known is false until the
	// tag has been resolved.
	Digest(pod *corev1.Pod, ref string) (digest string, known bool)
	// Await is like Digest, but waits until the digest is known or ctx is canceled.
	Await(ctx context.Context, pod *corev1.Pod, ref string) (digest string)
	// Found is called with the digest that this host has resolved by itself. It must not block.
	Found(pod *corev1.Pod, ref, digest string)
}

// Host describes the machine to the pods on it.
type Host struct {
	NodeName string
	Hostname string
	IPs      []string // status.hostIPs, first is status.hostIP
	// Allocatable is the value of a resourceFieldRef to an unset limit, and the basis of oom_score_adj.
	Allocatable corev1.ResourceList
	// ClusterDNS has the name servers of pods whose dnsPolicy asks for the cluster's. Without any, these pods use the host's.
	ClusterDNS []string
	// ClusterDomain is the domain of Services and pods; "" is DefaultClusterDomain.
	ClusterDomain string
}

// Config holds the settings that all workers of an agent share.
type Config struct {
	Runtime Runtime
	Objects Objects
	Tags    Tags // if nil, each host resolves tags at the registry
	API     API  // if nil, pods get no in-cluster configuration
	Host    func() Host
	// Dir holds one directory per pod uid, owned by the pod's worker: volumes, etc-hosts, termination logs, status.json.
	Dir string
	// ImageVolumesDir holds the volumes that images declare, for the pods of DaemonSets with Docker's defaults.
	ImageVolumesDir string
	// SeccompDir holds the host's seccomp profiles, for seccompProfile.localhostProfile.
	SeccompDir string
	// PodLogs and ContainerLogs are the kubelet's /var/log/pods and /var/log/containers.
	PodLogs       string
	ContainerLogs string
	// ExpiringLogs keeps the logs of old attempts and removed pods for log shippers. nil: they are removed at once.
	ExpiringLogs *ExpiringLogs
	// FlushLog waits until the log of a container that has exited is complete. nil: the log is read as it is.
	FlushLog func(ctx context.Context, id string) error
	Log      *slog.Logger
	// Prefetch is a semaphore that limits concurrent pulls in StageImages. If it is nil, there is no limit.
	Prefetch chan struct{}
	// OnlyFromRegistry reports whether a pod's images must not be fetched from other hosts. If it is nil, all images may be.
	OnlyFromRegistry func(pod *corev1.Pod) bool
	// Checks limits how many probes run at once. nil: no limit.
	Checks *Checks
	// OnPrepared is called when the progress of a pod that may not run yet (Begin.Stage) changes. prepared: everything that can be
	// created before the pod runs exists. trouble is the error that prevents it ("CamelCaseReason: message"), "" for none. It must
	// not block.
	OnPrepared func(uid string, prepared bool, trouble string)
	// OnStatus is called with a private copy after every change of a pod's status. It must not block.
	OnStatus func(uid string, status corev1.PodStatus)
	// OnEvent is called with each Kubernetes Event of a pod (type Normal or Warning, CamelCase reason). It must not block.
	OnEvent func(pod *corev1.Pod, eventType, reason, message string)
	// OnUncleanStop is called before OnEnded, for each container of a stopping pod that has crashed or was killed. It must not block.
	OnUncleanStop func(uid string, outcome exits.Outcome)
	// RecordExit is called for each exit, and again when the container's log is complete. It runs on a goroutine of its own, and may block.
	RecordExit func(pod *corev1.Pod, exit Exit)
	// OnEnded is called once, when a stopped pod's last process has exited and its host ports are free, so that another pod may start.
	// OnStatus follows, and the pod's containers and volumes are removed afterwards. It must not block.
	OnEnded func(uid string)
	// OnGone is called once, when everything of a stopped pod (containers, namespaces, volumes) has been removed.
	OnGone func(uid string)
}

// Stop is a request to terminate a pod.
type Stop struct {
	// Deadline is when SIGKILL follows. The caller decides on it and saves it before it calls the worker.
	Deadline time.Time
	Reason   string
	// Linger is how long the pod's containers, network and volumes are kept after the last exit, so that the next pod can start first.
	Linger time.Duration
	// KeepsLayers leaves the files that the containers have written to another pod, see Begin.Layers.
	KeepsLayers bool `json:",omitempty"`
	// NotBefore is until when the running containers are left alone. Zero means that they stop at once. It is not saved.
	NotBefore time.Time `json:"-"`
}

// Begin is the initial state of a worker.
type Begin struct {
	// Adopted are the pod's containers that an earlier agent created, as containerd reports them.
	Adopted []runtime.ContainerStatus
	// Stop is set if the pod was already being stopped.
	Stop *Stop
	// Stage is how far the pod may go, until Prepare or Release.
	Stage Stage
	// Held: no container starts until AllowStarts. Unlike with Stage, the pod may have run, and reports its status.
	Held bool
	// OldPodWrites lists the WritableHostPaths of the pods that a warm pod will replace.
	OldPodWrites []string
	// Layers names the files that the containers of a pod with Docker's defaults write. With "", they have the pod's UID.
	Layers string
}
