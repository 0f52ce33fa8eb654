package daemonset

import (
	"net/netip"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/window"
)

// View is what this host knows about one DaemonSet.
type View struct {
	// DaemonSet is the desired object, defaulted and validated; nil if it was deleted (then every pod is deleted).
	DaemonSet *appsv1.DaemonSet
	// Generation is the version's generation. It becomes Status.ObservedGeneration once the host has acted on this view.
	Generation int64
	// Revision is the hash of the current revision (see NextHistory). If it is empty, no pod is started or replaced.
	Revision string
	// Config identifies the contents of the ConfigMaps and Secrets that belong to the revision together with the template (see
	// RestartsOnConfig); "" if there are none.
	Config string
	// Common is the input of the rule of rolling updates that all hosts share. Digest is its digest, which the caller caches.
	Common Common
	Digest Digest
	// Waves is the result of WavesOf.
	Waves []Wave
	// Earlier are the earlier revisions that pods can be created from, oldest first. Ran: Revision has been available on all hosts.
	Earlier []string
	Ran     bool
	// History has all revisions, oldest first. Plan reads their outcomes and, for a protected DaemonSet, their templates.
	History []*appsv1.ControllerRevision
	// Fallback is the result of the function Fallback.
	Fallback string
	// Update says what kind of write has made Revision current.
	Update revisionmeta.Update
	// Window is the state of the maintenance window by this host's clock. The caller plans again when it changes.
	Window window.State
	// Contact is when this host last had direct contact with a host outside the first wave. Only a protected canary needs it.
	Contact time.Time
	// Others are the other hosts, by name. Peers is an optional cache of PeerStatus.Peer for each of them.
	Others map[string]PeerStatus
	Peers  map[string]Peer
}

// PeerStatus is the last status that another host sent for the DaemonSet, and the state of that host.
type PeerStatus struct {
	Status Status
	Told   bool // the host has reported a status
	// Failed is set if the host is unreachable or unresponsive.
	Failed bool
	// Wave is the host's wave according to its labels; 0 if there are no waves.
	Wave uint
	// Reaped: see Peer. Only updates in waves consider such hosts.
	Reaped bool
}

// Self describes this host.
type Self struct {
	Node *corev1.Node // with its present labels and taints
}

// Observed is the state of the DaemonSet on this host.
type Observed struct {
	Pods []Pod
	// Failures is the back-off of failed pods of the current generation, see Decision.
	Failures Failures
	// Memory and Said, the acknowledged views, are those of the previous Decision. After a restart, Said may be older or zero.
	Memory Memory
	Said   AckedViews
	// Found is the state at the agent's start; zero if the DaemonSet had no version then.
	Found StartupState
	// LostDisk: see SelfState.
	LostDisk bool
	// Comparison is the state of the comparison of the host's new pod with its old pod.
	Comparison anomaly.State
	// ComparisonEnd is from when that comparison has seen enough of the new pod; zero if it needs no time.
	ComparisonEnd time.Time
	// Pressure is the state of the host's resources since the new pod was created.
	Pressure anomaly.Pressure
	// Warm are the pods that were created ahead of the host's turn, and the revisions whose images were pulled.
	Warm []Warm
	// Evictions has the timer of each NoExecute taint that is tolerated for a limited time, keyed by taint ("key=value:NoExecute").
	// The caller passes what Decision returned.
	Evictions map[string]Eviction
}

// Pod is one pod of the DaemonSet on this host.
type Pod struct {
	UID  string
	Name string
	// Revision is the pod's label controller-revision-hash.
	Revision string
	// Config is the value of View.Config when the pod was created.
	Config     string
	Phase      corev1.PodPhase
	Ready      bool
	ReadySince time.Time
	// UnreadySince is when the pod was last seen to become not ready; zero when it never was ready.
	UnreadySince time.Time
	Created      time.Time
	// Terminating: the pod is being stopped and has not exited yet. The caller sets it as soon as it executes a Delete.
	Terminating bool
	// Ended: the pod was stopped, its last process has exited and its host ports are free. Only its cleanup is left.
	Ended bool
	// StoppedAt is when the stop began, EndsBy when the grace period ends; both may be zero.
	StoppedAt, EndsBy time.Time
	// Reason is why the pod is not ready, as kubectl shows it, with details after ": " ("CrashLoopBackOff: back-off 10s ...").
	Reason string
	// IPs are the pod's own addresses. With hostNetwork there are none, because the pod has those of the host.
	IPs []netip.Addr
	// Restarts is the sum over all containers. LastRestart is the time of the latest container exit, or zero.
	Restarts    int32
	LastRestart time.Time
	// Exit is the latest exit of a container, or the eviction of the pod. Lost is when a container was last found to have ended without an
	// exit, as after a reboot.
	Exit trial.Exit
	Lost time.Time
	// ReadyContainers has bit i set while the template's container i is ready. Init containers come first; there is no bit for
	// containers after the sixteenth.
	ReadyContainers uint16
	// Containers are a few bytes from which other hosts derive the IDs of containers and images. The planner only reports them.
	Containers string
	// Unstable: it has the condition PodUnstable.
	Unstable bool
	// Unhealthy: it has the condition dockerlike.PodUnhealthy.
	Unhealthy bool
	// Override is that of the pod's Origin. LabelsChanged: a new pod of its revision would have another Origin. The planner only reports them.
	Override      uint8
	LabelsChanged bool
	// Kept: the caller relabeled the pod for its revision, which does not change it. Undecided: the pod has an older revision, and the
	// caller will relabel it if the current revision's tags resolve to the images that it runs, or the current revision is tentative.
	Kept, Undecided bool
}

// Warm is a pod that was created but not started, so that it can replace another pod at once. With ImagesOnly, only its images are pulled.
// Users do not see it.
type Warm struct {
	UID        string
	Since      time.Time // when the agent began to prepare it
	Revision   string
	Config     string // see Pod
	ImagesOnly bool
	Prepared   bool
	// Trouble is the error that prevents its creation, "ErrImagePull: ..."; "" if there is none. TroubleSince is when the first of a
	// series of errors occurred.
	Trouble      string
	TroubleSince time.Time
}

// Failures is the back-off for creating pods: Count failed pods of Generation were deleted, the last at Last.
type Failures struct {
	Generation int64
	Count      int
	Last       time.Time
}

// Eviction is the timer of one NoExecute taint.
type Eviction struct {
	Since   time.Time
	Evicted bool
}

// ActionKind is the kind of an Action.
type ActionKind string

const (
	// Create starts a new pod of Action.Revision, or the warm one if there is one.
	Create ActionKind = "create"
	// Prepare creates a warm pod of Action.Revision, Prefetch only pulls its images, Discard removes such a pod.
	Prepare  ActionKind = "prepare"
	Prefetch ActionKind = "prefetch"
	Discard  ActionKind = "discard"
	// Delete stops the pod Action.UID gracefully.
	Delete ActionKind = "delete"
)

// Action is one thing to do on this host, with a reason for events and logs.
type Action struct {
	Kind     ActionKind
	Revision string // Create, Prepare, Prefetch
	UID      string // Delete, Discard
	Reason   string // CamelCase, for events: one of the Reason constants
	Message  string
}

// Decision is the result that Plan returns.
type Decision struct {
	Placement Placement
	Actions   []Action
	// Status is this host's own status of the DaemonSet.
	Status Status
	// Failures, Evictions (nil if there are none) and Memory must be saved to disk before the actions are executed and the status is sent,
	// and passed back in Observed. Said, the acknowledged views, must be passed back too. It may be saved late, see AckedViews.
	Failures  Failures
	Evictions map[string]Eviction
	Memory    Memory
	Said      AckedViews
	// Raise: this host must raise its entry in the roster; it starts no update before.
	Raise bool
	// Blockers are the hosts that this host waits for in a rolling update.
	Blockers []Blocker
	// AckUnused: the update is paused or held, so a status in which only View has changed need not be sent yet.
	AckUnused bool
	// Next are the other hosts whose turn comes first. They get the status directly.
	Next []string
	// Exclude are hosts that the version may continue without, with their entries. Any door may write these exclusions.
	Exclude map[string]uint64
	// Awaited are the live hosts whose acknowledgment is due. The caller sets PeerStatus.Failed for a host that stays in this list.
	Awaited []string
	// Returned are hosts that were excluded wrongly: unless they raise their entries soon, a door lifts the exclusions.
	Returned []string
	// Stage is the next stage of an update in waves, for a door to write; 0 while the current stage is not complete.
	Stage uint
	// Untried: the open wave does not end by itself, because none of its hosts has run the revision for the soak time, or is trying to.
	Untried bool
	// Rollback: the update has failed, and a door must write the previous revision.
	Rollback bool
	// MeasurePressure: the pod's soak time ends as soon as Observed.Pressure has a newer measurement.
	MeasurePressure bool
	// WakeUp is when to call Plan again even if nothing has changed; zero: never.
	WakeUp time.Time
}

// Placement has the answers to the two questions of Kubernetes' NodeShouldRunDaemonPod, and the reason.
type Placement struct {
	ShouldRun      bool
	ShouldContinue bool
	Reason         string // "node selector disktype=ssd does not match", "taint dedicated=gpu:NoSchedule is not tolerated", ...

	cause cause // the reason as data
}

// Status is a host's status of one DaemonSet; Sum combines those of all hosts into the fleet's. Fields that Encode omits are marked.
// The fields about the pod describe the oldest pod that is not terminating, else the oldest.
type Status struct {
	Node       string  // not encoded: the signed message with the status identifies the host
	View       Digest  // the view that it acknowledges
	Tag        [4]byte // of the version it has acted on, see Version
	Generation int64   // of that version
	Placed     bool
	Aside      bool // it abstains, so it does not start under this view: for example, it cannot create the next pod
	Stuck      bool // it has replaced a pod, and no pod was available within the progress deadline, or the new pod has failed late
	Level12    bool // a bit that only the agent's package level12 sets and reads

	HasPod    bool
	Ready     bool // never while the pod is being stopped
	Available bool
	Updated   bool // Revision was the current one in the view of this status
	Kept      bool // the pod is updated because it was relabeled, so it is no evidence for or against the revision
	Updating  bool // its pod was stopped for an update, or has a newer one beside it, and the host is not back to one available pod
	// Terminating: the pod has been terminating since Since.
	Terminating bool
	Phase       corev1.PodPhase
	Revision    string
	PodUID      types.UID // a UUID; the pod's name is derived from it, see PodName
	// PodIPs are the pod's own addresses, the primary one first, at most one of each family. With hostNetwork there are none.
	PodIPs          [2]netip.Addr
	Restarts        int32
	LastRestart     time.Time
	ReadyContainers uint16 // see Pod
	Containers      string // see Pod
	Created         time.Time
	Unstable        bool       // see PodUnstable
	Override        uint8      // of Revision, see Pod
	LabelsChanged   bool       // see Pod
	Verdict         podVerdict // about a pod that is watched after its update

	Code   Code      // why not available or not updated
	Detail string    // the subject of Code, cut to maxDetail bytes: a taint, a label, a time
	Reason string    // Code and Detail as a complete text; not encoded, see Explain
	Since  time.Time // when the state of the pod began, as far as is known

	Job   JobStatus
	Trial trial.Report
	// LastStop is set if the predecessor of the pod did not stop cleanly. The agent sets it, and it affects no plan.
	LastStop exits.Outcome
	// LastTurn is how long the host has needed for the turn that has brought its pod; 0 if that is unknown. The same applies.
	LastTurn time.Duration

	// The receiver of a status sets the following fields. They are not encoded.

	// Silent is the reason ("unreachable since 12:03:10") if the host is unreachable, so that its status is unreliable. SilentSince is when
	// that began. The host's pod counts neither as ready nor as available.
	Silent      string
	SilentSince time.Time
	// Unheard: the host has sent no status for the DaemonSet's present generation. The other fields are those of its last status, or
	// zero if it never sent one.
	Unheard bool
	// Late: the host is reachable, but has been Unheard or without an available pod for longer than expected.
	Late bool
	// HostRebooting: the host reboots on purpose and is expected back, so its absence and the state of its pod need no user. It affects only
	// what is reported, never a plan.
	HostRebooting bool
}
