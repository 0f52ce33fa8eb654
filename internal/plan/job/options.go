package job

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/window"
)

// These annotations apply only to Jobs. Package daemonset has those for waves, failures and the progress deadline.
const (
	// AnnotationRunOn must be RunOnEveryHost.
	AnnotationRunOn = "picket.io/run-on"
	// AnnotationReboot is RebootAlways or RebootIfRequired. A host reboots in its turn, after the pod has succeeded.
	AnnotationReboot = "picket.io/reboot"
	// AnnotationSettle is how long a host must stay healthy after its reboot, as a duration.
	AnnotationSettle = "picket.io/reboot-settle"
	// AnnotationBefore and AnnotationAfter are shell commands that must succeed on a host before and after its reboot.
	AnnotationBefore = "picket.io/reboot-before"
	AnnotationAfter  = "picket.io/reboot-after"
	// AnnotationHosts is the number of the Job's hosts, and AnnotationMissed the number of those that it has missed.
	// They are not stored: see Report.ApplyTo.
	AnnotationHosts  = "picket.io/hosts"
	AnnotationMissed = "picket.io/missed-hosts"
)

// These are the values of the annotations. Case does not matter.
const (
	RunOnEveryHost    = "EveryHost"
	RebootAlways      = "Always"
	RebootIfRequired  = "IfRequired"
	OnFailureHalt     = "Halt"
	OnFailureContinue = "Continue"
)

// These are the defaults of the progress deadline. Firmware can make a reboot slow.
const (
	DefaultDeadline       = 10 * time.Minute
	DefaultRebootDeadline = 30 * time.Minute
)

// DefaultSettle is the default of AnnotationSettle.
const DefaultSettle = time.Minute

// RebootChecks are the annotations that decide when a host may go down, and when it is back.
var RebootChecks = []string{AnnotationSettle, AnnotationBefore, AnnotationAfter}

// ParseSettle parses the value of AnnotationSettle.
func ParseSettle(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	isInRange := d >= 0 && d <= 24*time.Hour
	if err != nil || !isInRange {
		return 0, errors.New("must be a duration between 0s and 24h, such as 2m")
	}
	return d, nil
}

const (
	// MaxBackoffLimit keeps the number of attempts within a status.
	MaxBackoffLimit = 10000
	// maxSeconds keeps durations from overflowing. It is 100 years.
	maxSeconds = 100 * 365 * 24 * 3600
)

// Options are the settings of a Job, with their defaults.
type Options struct {
	Parallelism  int
	BackoffLimit int
	// Suspended is also set if parallelism is 0.
	Suspended bool
	// Continue: a host that fails does not halt the Job.
	Continue bool
	// Reboot is "", RebootAlways or RebootIfRequired.
	Reboot string
	// HasPod is false for a Job that only reboots.
	HasPod bool
	// Deadline is the progress deadline.
	Deadline time.Duration
	// Settle, Before and After are the values of RebootChecks.
	Settle        time.Duration
	Before, After string
}

// OptionsOf returns the settings of a validated Job.
func OptionsOf(j *batchv1.Job) Options {
	o := Options{
		Parallelism: 1, Deadline: DefaultDeadline, HasPod: len(j.Spec.Template.Spec.Containers) > 0,
		Continue: strings.EqualFold(j.Annotations[protect.OnFailure], OnFailureContinue),
	}
	if j.Spec.Parallelism != nil {
		o.Parallelism = int(*j.Spec.Parallelism)
	}
	if j.Spec.BackoffLimit != nil {
		o.BackoffLimit = min(int(*j.Spec.BackoffLimit), MaxBackoffLimit)
	}
	o.Suspended = (j.Spec.Suspend != nil && *j.Spec.Suspend) || o.Parallelism == 0

	for _, value := range []string{RebootAlways, RebootIfRequired} {
		if strings.EqualFold(j.Annotations[AnnotationReboot], value) {
			o.Reboot = value
			o.Deadline = DefaultRebootDeadline
			o.Settle = DefaultSettle
			o.Before = j.Annotations[AnnotationBefore]
			o.After = j.Annotations[AnnotationAfter]
		}
	}

	settle, err := ParseSettle(j.Annotations[AnnotationSettle])
	if err == nil {
		o.Settle = settle
	}
	n, err := strconv.ParseInt(strings.TrimSuffix(j.Annotations[protect.Deadline], "s"), 10, 64)
	if err == nil && n > 0 {
		o.Deadline = seconds(n)
	}
	return o
}

// Reboots reports whether the Job reboots hosts.
func (o Options) Reboots() bool { return o.Reboot != "" }

// isAtMostOnce reports whether a host that may have run the Job must not run it.
func (o Options) isAtMostOnce() bool { return o.BackoffLimit == 0 || o.Reboots() }

func seconds(n int64) time.Duration { return time.Duration(min(n, maxSeconds)) * time.Second }

// Compare orders Jobs by age. Of the unfinished Jobs that reboot, only the first runs.
func Compare(a, b *batchv1.Job) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.UID, b.UID))
}

// AsDaemonSet returns what the code for pods, placement and waves reads of a Job.
func AsDaemonSet(j *batchv1.Job) *appsv1.DaemonSet {
	ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{
		Namespace: j.Namespace, Name: daemonset.NameForJob(j.Name), UID: j.UID, Generation: j.Generation,
		CreationTimestamp: j.CreationTimestamp, Annotations: map[string]string{},
	}}
	for _, key := range []string{protect.Waves, protect.WaveSoak, window.Annotation} {
		if value, ok := j.Annotations[key]; ok {
			ds.Annotations[key] = value
		}
	}

	template := j.Spec.Template.DeepCopy()
	template.Spec.RestartPolicy = corev1.RestartPolicyNever // each attempt is a new pod
	if template.Labels == nil {
		template.Labels = map[string]string{}
	}
	maps.Copy(template.Labels, map[string]string{
		batchv1.JobNameLabel: j.Name, "job-name": j.Name,
		batchv1.ControllerUidLabel: string(j.UID), "controller-uid": string(j.UID),
	})
	ds.Spec.Template = *template
	ds.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{batchv1.ControllerUidLabel: string(j.UID)}}
	return ds
}

// Scope is the set of hosts that a Job runs on. The door that creates the Job stores it with the Job.
type Scope struct {
	// Hosts are the members of the fleet that fitted when the Job was created, sorted.
	Hosts []string `json:"hosts,omitempty"`
	// Absent are those of Hosts that were unreachable or could not plan, with their roster entries.
	Absent map[string]uint64 `json:"absent,omitempty"`
	// Resumed is when the Job was last resumed. It is the only field that changes.
	Resumed time.Time `json:"resumed,omitzero"`
}

// Candidate is a member of the fleet at the creation of a Job.
type Candidate struct {
	Node  *corev1.Node
	Entry uint64 // in the roster
	// Absent is set if the host is unreachable or cannot plan the Job.
	Absent bool
}

// NewScope returns the scope of a new Job.
func NewScope(j *batchv1.Job, members []Candidate) Scope {
	ds := AsDaemonSet(j)
	s := Scope{Absent: map[string]uint64{}}
	for _, m := range members {
		if !daemonset.Place(ds, m.Node).ShouldRun {
			continue
		}
		s.Hosts = append(s.Hosts, m.Node.Name)
		if m.Absent {
			s.Absent[m.Node.Name] = max(m.Entry, 1)
		}
	}
	slices.Sort(s.Hosts)
	return s
}

// Has reports whether the Job runs on a host.
func (s Scope) Has(node string) bool {
	_, found := slices.BinarySearch(s.Hosts, node)
	return found
}

// hasPresentHost reports whether any host was not absent. Otherwise, no host can ever start.
func (s Scope) hasPresentHost() bool { return len(s.Absent) < len(s.Hosts) }

// id distinguishes the statuses of a Job from those of earlier Jobs of its name.
type id = [6]byte

func idOf(j *batchv1.Job) id {
	sum := sha256.Sum256([]byte(j.UID))
	return id(sum[:])
}
