package runtime

import (
	"cmp"
	"errors"
	"io"
	"time"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/picketd/picket/runtime/internal/cgroup"
	"github.com/picketd/picket/runtime/internal/containerd"
	"github.com/picketd/picket/runtime/internal/image"
	"github.com/picketd/picket/runtime/internal/network"
	"github.com/picketd/picket/runtime/internal/podlog"
	"github.com/picketd/picket/runtime/internal/shim"
)

// PodConfig describes the parts of a pod that its containers share: its namespaces, its network and its names.
type PodConfig struct {
	UID       string
	Namespace string
	Name      string

	HostNetwork           bool
	HostPID               bool
	HostIPC               bool
	ShareProcessNamespace bool

	// Hostname is set in the pod's own UTS namespace; with HostNetwork the host's name stays.
	Hostname string
	Ports    []PortMapping
	// CgroupParent is the pod's cgroup, relative to the root of every hierarchy. The default is "/picket/kubepods/pod<uid>", or
	// "/picket/pod<uid>" if that exists.
	CgroupParent string
	// Resources are the limits of that cgroup, without OOMScoreAdj; nil sets none.
	Resources *Resources
	Sysctls   map[string]string
}

func (p PodConfig) cgroupParent(h cgroup.Host) string { return cmp.Or(p.CgroupParent, h.Parent(p.UID)) }

// PortMapping publishes a port of the pod on the host (CNI portmap).
type PortMapping struct {
	HostIP        string
	HostPort      int32
	ContainerPort int32
	Protocol      string // "tcp", "udp" or "sctp"
}

// PodStatus describes the shared parts of a pod on this host.
type PodStatus struct {
	UID string
	// IPs are the pod's own addresses, empty with HostNetwork.
	IPs []string
	// MissingControllers are the cgroup controllers ("cpu", "memory", "hugetlb") that this host lacks. Their limits are not set.
	MissingControllers []string
}

// ContainerConfig describes one container, translated from its Kubernetes spec. All references to other objects are already resolved.
type ContainerConfig struct {
	// ID is never used twice, see podspec.LongContainerID.
	ID      string
	Pod     PodConfig
	Name    string
	Attempt int
	// Labels are stored on the containerd container, so that a restarted agent can find it, adopt it and decide what to do with it.
	Labels map[string]string

	// Image is a reference that EnsureImage returned (Image.Ref).
	Image string
	// Command and Args work as in Kubernetes: when empty, the image's entrypoint and cmd are used.
	Command    []string
	Args       []string
	Env        []string // "KEY=value", appended to the image's
	WorkingDir string
	TTY        bool
	Stdin      bool
	// Target is the id of a running container of the pod. This container joins its process namespace, to see its processes; "" for none.
	Target string
	// RuntimeHandler names one of the runtimes in containerd's configuration; "" selects its default runtime.
	RuntimeHandler string
	// Init runs the command below a process that forwards signals and reaps orphans.
	Init bool
	// Layers names the group of writable layers that has this container's files. The container continues with the files of the last
	// container that had the same group, name and image. They stay until RemoveLayers. With "", the files end with the container.
	Layers string
	// KeptVolumes places the volumes that the image declares. If it is nil, they end with the container.
	KeptVolumes *KeptVolumes

	Mounts    []Mount
	Resources Resources
	// Rlimits replace the limits that the processes would inherit from containerd.
	Rlimits  []specs.POSIXRlimit
	Security Security
	// LogPath is the file that picket-logger writes, "" for none.
	LogPath string
}

// KeptVolumes is where the volumes that an image declares outlast their containers.
type KeptVolumes struct {
	// Dir gets a directory for each volume.
	Dir string
	// Predecessor has the labels of a container whose own volumes become the kept ones, if those do not exist yet.
	Predecessor map[string]string
}

// HealthCheck is the HEALTHCHECK of an image.
type HealthCheck = image.HealthCheck

// HealthSchedule has the times and the retries of a HealthCheck.
type HealthSchedule = image.HealthSchedule

// Mount is a bind mount from the host, or a tmpfs when Source is "tmpfs".
type Mount struct {
	Source      string
	Destination string
	ReadOnly    bool
	// RecursiveReadOnly makes submounts read-only too.
	RecursiveReadOnly bool
	// WithoutSubmounts leaves out what is mounted below the source.
	WithoutSubmounts bool
	// Propagation is "private" (default), "rslave" or "rshared".
	Propagation string
	// Options are "noexec", "nodev" and "nosuid", and for a tmpfs those of its file system.
	Options []string
	// Relabel marks files that belong to the pod. They get the container's SELinux file label, if any. Other files keep their labels, and
	// the restrictions of the host's mount, such as ro and noexec.
	Relabel bool

	// ofSeveralPods is set for a volume that the next pod gets while this one runs. Its label has no categories, so that both can use it.
	ofSeveralPods bool
}

// Resources are the limits of a pod or a container.
type Resources cgroup.Limits

// Security is the container's effective security context.
type Security struct {
	Privileged      bool
	NoNewPrivileges bool
	ReadOnlyRootfs  bool
	// RunAsUser and RunAsGroup override the image's user; nil leaves it.
	RunAsUser  *int64
	RunAsGroup *int64
	// RunAsNonRoot refuses to create the container when the effective user is 0 or a name that cannot be verified.
	RunAsNonRoot       bool
	SupplementalGroups []int64
	// OnlyTheseGroups leaves out the groups that the image's /etc/group gives the user.
	OnlyTheseGroups bool
	// AddCapabilities and DropCapabilities are normalised: "CAP_NET_ADMIN", or "ALL".
	AddCapabilities  []string
	DropCapabilities []string
	// Seccomp is nil for Unconfined, else the profile.
	Seccomp         *specs.LinuxSeccomp
	AppArmorProfile string
	SELinux         *SELinux
	// UnmaskedProc leaves /proc unmasked (procMount: Unmasked).
	UnmaskedProc bool
	// Devices are the host's devices that the container gets in addition to the default ones.
	Devices []Device
	// HostCgroupNamespace gives a container that is not privileged the host's cgroup namespace too.
	HostCgroupNamespace bool
}

// Device is a device of the host, or a directory of devices. Access has the letters r (read), w (write) and m (mknod).
type Device struct{ HostPath, ContainerPath, Access string }

// SELinux is the label "user:role:type:level" that runc sets. An empty part gets its default; the default level is the pod's own.
type SELinux struct{ User, Role, Type, Level string }

// ContainerState is the phase of its lifecycle that a container is in.
type ContainerState string

const (
	ContainerCreated ContainerState = "created" // task exists, not started
	ContainerRunning ContainerState = "running"
	ContainerExited  ContainerState = "exited"
	ContainerUnknown ContainerState = "unknown" // no task: after a reboot, or its shim died
	// ContainerSilent: the task's shim does not respond, for example on a busy host or a hung disk. The container may still run.
	ContainerSilent ContainerState = "silent"
)

// MayRun reports whether the container runs or may run.
func (s ContainerState) MayRun() bool { return s == ContainerRunning || s == ContainerSilent }

// ContainerStatus describes one of picket's containers as containerd knows it.
type ContainerStatus struct {
	ID        string
	PodUID    string
	Name      string
	Attempt   int
	Labels    map[string]string
	ImageRef  string // the reference it was created from
	State     ContainerState
	Pid       uint32
	CreatedAt time.Time
	// StartedAt and FinishedAt are zero when containerd does not know them.
	StartedAt  time.Time
	FinishedAt time.Time
	ExitCode   int32
	OOMKilled  bool
	// LogWriterLost is set if the container's picket-logger died while the container ran, so that its output has no reader.
	LogWriterLost bool
}

// EventKind is the type of an Event.
type EventKind string

const (
	// EventExit: the container's init process ended; ExitCode and At are set.
	EventExit EventKind = "exit"
	// EventOOM: the kernel killed a process of the container because memory ran out.
	EventOOM EventKind = "oom"
	// EventLogWriterLost: the container's picket-logger died; the container must be restarted.
	EventLogWriterLost EventKind = "log-writer-lost"
	// EventDisconnected: the connection to containerd is lost. This does not mean that containers exited.
	EventDisconnected EventKind = "disconnected"
	// EventConnected: containerd is connected or reconnected. Relist the containers, because exits may have been missed.
	EventConnected EventKind = "connected"
)

// Event reports a change of one container, or of the connection to containerd.
type Event struct {
	Kind        EventKind
	ContainerID string
	PodUID      string
	ExitCode    int32
	At          time.Time
}

// ExecConfig describes a command to run in a running container.
type ExecConfig struct {
	Command []string
	TTY     bool
	Stdin   io.Reader // nil: none
	Stdout  io.Writer
	Stderr  io.Writer // nil with TTY
	// Resize delivers terminal sizes until it is closed; may be nil.
	Resize <-chan TerminalSize
	// Timeout limits how long the command runs, from its start on. Then it is killed, and the error wraps context.DeadlineExceeded.
	// 0 means no limit.
	Timeout time.Duration
}

// TerminalSize is in characters.
type TerminalSize = struct{ Width, Height uint16 }

// Stats are a container's current resource usage, from its cgroup.
type Stats struct {
	At            time.Time
	CPUUsage      time.Duration // total since start
	MemoryUsage   uint64        // bytes, page cache included
	MemoryWorking uint64        // bytes, usage minus inactive file cache: kubectl top shows this
	Pids          uint64

	MemoryAnonymous, MemoryCache, MemorySwap uint64        // bytes
	PageFaults, MajorPageFaults              uint64        // totals since start
	OOMKills                                 uint64        // processes that the kernel has killed because memory ran out
	CPUUser, CPUSystem                       time.Duration // the parts of CPUUsage
	// CPUPeriods counts the CFS periods in which a container with a CPU limit was runnable. It was throttled in CPUThrottledPeriods of
	// them, for a total of CPUThrottled.
	CPUPeriods, CPUThrottledPeriods uint64
	CPUThrottled                    time.Duration
}

// Usage is a container's current resource usage, with that of its disks.
type Usage struct {
	Stats
	Disks []DiskUsage // only the disks that the container has used
	// PodCPUUsage is the total of the container's pod, which does not fall when a container restarts; 0 if it is unknown.
	PodCPUUsage time.Duration
}

// DiskUsage counts a container's reads and writes on one disk since its start.
type DiskUsage struct {
	Device                  string // such as /dev/sda
	ReadBytes, WrittenBytes uint64
	Reads, Writes           uint64
}

// Interface has the counters of a pod's network interface.
type Interface = network.Interface

// LogOptions select lines of a container's log, in PodLogOptions' terms.
type LogOptions podlog.Options

// Errors a caller acts on, matched with errors.Is. Their texts are shown to users after the reason.
var (
	// ErrNotFound: no such container, pod or image.
	ErrNotFound = containerd.ErrNotFound
	// ErrUnavailable: containerd or a pod's shim is unreachable; nothing is known to have changed. Retry after EventConnected or a delay.
	ErrUnavailable = containerd.ErrUnavailable
	// ErrInvalidImageName: the reference cannot be parsed (reason InvalidImageName).
	ErrInvalidImageName = image.ErrInvalidName
	// ErrImageNeverPull: policy Never and the image is absent (reason ErrImageNeverPull).
	ErrImageNeverPull = image.ErrNeverPull
	// ErrImageGone: a registry answered that it does not have ImageRequest.Digest.
	ErrImageGone = image.ErrGone
	// ErrConfig: the container cannot be made as configured, e.g. runAsNonRoot with a root image (reason CreateContainerConfigError).
	ErrConfig = errors.New("invalid container configuration")
	// ErrStart: the process could not be started, e.g. command not found (reason StartError / RunContainerError, exit code 128).
	ErrStart = shim.ErrStart
)
