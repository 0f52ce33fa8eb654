package job

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/window"
)

// Report is the state of a Job on all its hosts, for users.
type Report struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"` // namespace, name, uid, generation and creation time of the Job
	// State is one of the Job constants. Reason is one word, and Message one sentence.
	State   string `json:"state"`
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message"`
	// Command is a command that lets the Job continue, if there is one.
	Command string `json:"command,omitempty"`
	// Reboot is the value of AnnotationReboot; "" if the Job does not reboot.
	Reboot   string       `json:"reboot,omitempty"`
	Started  metav1.Time  `json:"started"`
	Finished *metav1.Time `json:"finished,omitempty"`
	Counts   Counts       `json:"counts"`
	// Waves: Updated is the number of hosts with a result, Available of those that succeeded.
	Waves []whyinfo.Wave `json:"waves,omitempty"`
	Hosts []Host         `json:"hosts"` // the hosts of the Job's scope, sorted
}

// These are the states of a Job, besides Held, Blocked, Complete and Failed of package reasons.
const (
	JobRunning   = "Running"
	JobSuspended = "Suspended"
	JobFailing   = "Failing" // a host has failed, and no door has written the finish yet
)

// ConditionBlocked is the condition of a Job that is held or blocked.
const ConditionBlocked batchv1.JobConditionType = reasons.Blocked

// Counts are the numbers of hosts by state. Desired is the sum of the others; it excludes hosts that no longer fit.
type Counts struct {
	Desired   int32 `json:"desired"`
	Waiting   int32 `json:"waiting"`
	Running   int32 `json:"running"` // or rebooting
	Succeeded int32 `json:"succeeded"`
	Failed    int32 `json:"failed"` // or interrupted
	Missed    int32 `json:"missed"`
}

func (c *Counts) add(s State) {
	switch {
	case s == NotPlaced:
		return
	case s == Succeeded:
		c.Succeeded++
	case s == Missed:
		c.Missed++
	case s.IsFailure():
		c.Failed++
	case s.isInTurn():
		c.Running++
	default:
		c.Waiting++
	}
	c.Desired++
}

// Summarize returns the report of a Job. self is this host's Node, and own the status of its last Decision, if any.
func Summarize(v View, self *corev1.Node, own daemonset.Status) *Report {
	f := newFleet(&v, self.Name)
	f.survey(own, daemonset.WaveOf(v.Waves, self.Labels))
	j := v.Job
	r := &Report{
		TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "JobReport"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: j.Namespace, Name: j.Name, UID: j.UID, Generation: j.Generation, CreationTimestamp: j.CreationTimestamp,
		},
		Reboot: f.Reboot, Started: metav1.NewTime(v.startTime().Truncate(time.Second)), Hosts: make([]Host, len(f.hosts)),
	}

	for i := range f.hosts {
		r.Hosts[i] = f.describe(&f.hosts[i])
		if v.Finish != nil {
			r.Hosts[i] = v.Finish.amend(r.Hosts[i])
		}
		r.Counts.add(r.Hosts[i].State)
	}
	f.setState(r)
	r.Waves = f.reportWaves(r)
	return r
}

// amend returns the state of a host in the finished Job. The finish has the results that are in no status any more.
func (f *Finish) amend(h Host) Host {
	isLostInTurn := h.State.isInTurn() && h.Unreachable
	mayBeOutdated := h.State == Waiting || h.State == Missed || isLostInTurn
	if !mayBeOutdated {
		return h
	}

	i := slices.IndexFunc(f.Hosts, func(listed Host) bool { return listed.Node == h.Node })
	switch {
	case i >= 0 && supersedes(f.Hosts[i].State, h.State):
		listed := f.Hosts[i]
		listed.Unreachable = h.Unreachable
		return listed
	case i < 0 && f.Omitted == 0: // the finish lists every host that has not succeeded
		succeeded := Host{Node: h.Node, State: Succeeded, Wave: h.Wave, Unreachable: h.Unreachable}
		return succeeded.because(HostNoDetails, "the host has not reported the details")
	case h.State == Rebooting && f.Reason != reasons.HostLost:
		return h // the Job has ended for another reason, and the host may be on time
	}
	return h.afterFinish()
}

// supersedes reports whether the state that the finish lists for a host replaces the state in the host's last status.
func supersedes(listed, reported State) bool {
	beganAfterAll := listed == Missed && reported.isInTurn()
	return listed == NotPlaced || (listed.isFinal() && !beganAfterAll)
}

func (r *Report) set(state, reason, message string) {
	r.State = state
	r.Reason = reason
	r.Message = message
}

// setState sets the state of the Job as a whole, its explanation, and the command that lets the Job continue.
func (f *fleet) setState(r *Report) {
	if f.Finish != nil {
		r.set(reasons.Failed, f.Finish.Reason, f.Finish.Message)
		r.Finished = f.Finish.Time.DeepCopy()
		if f.Finish.IsComplete() {
			r.State = reasons.Complete
		}
		return
	}
	reason, message := f.hostFailure(!f.Continue)
	if reason != "" {
		r.set(JobFailing, reason, message)
		return
	}

	r.set(JobRunning, "", fmt.Sprintf("succeeded on %d of %s", r.Counts.Succeeded, countHosts(int(r.Counts.Desired))))
	target := fmt.Sprintf("job/%s -n %s", r.Name, r.Namespace)
	why := f.obstacle()
	switch {
	case f.Parallelism == 0:
		r.set(JobSuspended, reasons.JobSuspended, "no host starts, because parallelism is 0")
	case f.Suspended:
		r.set(JobSuspended, reasons.JobSuspended, "no host starts, because spec.suspend is true")
		r.Command = "picket edit " + target
	case f.awaitsOlderJob():
		r.set(reasons.Blocked, reasons.OtherReboot, "waiting for the older Job "+f.Older+", which also reboots hosts")
	case f.isHeld():
		wave := f.common.Stage.OpenWave()
		title := fmt.Sprintf("wave %d of %d (%s)", wave, len(f.Waves), f.Waves[wave-1].Selector)
		if !f.soakEnd().IsZero() {
			r.Message += fmt.Sprintf("; %s ends at %s", title, f.soakEnd().Format(time.RFC3339))
			return
		}
		r.set(reasons.Held, reasons.WaveHeld, title+" is finished and awaits promotion")
		r.Command = "picket rollout promote " + target
		if !f.Waves[wave-1].Hold {
			r.Message = "no host in " + title + " has run the Job"
		}
	case f.awaitsWindow():
		r.set(reasons.Held, reasons.WindowClosed, r.Message+"; "+f.Window.Message)
		r.Command = IgnoreWindowCommand(target)
		if why.reason != "" {
			r.Message += "; " + why.message
		}
	case why.reason != "":
		r.set(reasons.Blocked, why.reason, why.message)
		r.Command = f.commandWithout(why, target)
	}
}

// IgnoreWindowCommand returns the command that lets the Job given by target run outside its maintenance window.
func IgnoreWindowCommand(target string) string {
	return "picket annotate " + target + " " + window.Annotation + "-  # only if the Job cannot wait"
}

// soakEnd returns when the open wave has soaked; zero if no host is soaking.
func (f *fleet) soakEnd() (end time.Time) {
	for _, node := range f.names(func(h *host) bool { return h.cause() == causeSoaking }) {
		end = instant.Max(end, causeSoaking.end(f.statusOf(node).Status.Detail))
	}
	return end
}

func (f *fleet) reportWaves(r *Report) (waves []whyinfo.Wave) {
	stage := f.common.Stage
	for i, w := range f.Waves {
		wave := whyinfo.Wave{Selector: w.Selector, SoakSeconds: int64(w.Soak / time.Second), Hold: w.Hold, State: whyinfo.WaveOpen}
		n := uint(i + 1)
		switch {
		case stage.HasEnded(n), r.State == reasons.Complete:
			wave.State = whyinfo.WaveDone
		case stage.OpenWave() != n, r.Reason == reasons.WindowClosed:
			wave.State = whyinfo.WaveWaiting
		case r.State == reasons.Held && w.Hold:
			wave.State = reasons.Held
		case r.State == reasons.Held, r.State == reasons.Failed:
			wave.State = whyinfo.WaveStuck
		case f.isHeld() && !f.soakEnd().IsZero():
			wave.State = reasons.Soaking
			wave.Until = &metav1.Time{Time: f.soakEnd()}
		}
		waves = append(waves, wave)
	}

	for _, h := range r.Hosts {
		hasWave := h.Wave != 0 && h.Wave <= len(waves)
		if !hasWave || h.State == NotPlaced {
			continue
		}
		w := &waves[h.Wave-1]
		w.Hosts++
		if h.State == Succeeded || h.State.IsFailure() {
			w.Updated++
		}
		if h.State == Succeeded {
			w.Available++
		}
	}
	return waves
}

// ApplyTo sets the status of the Job that the API serves, its completions, and the annotations that Desired and
// MissedHosts read. It replaces the map of annotations. A condition that j already has keeps its time.
func (r *Report) ApplyTo(j *batchv1.Job, now time.Time) {
	j.Annotations = maps.Clone(j.Annotations)
	metav1.SetMetaDataAnnotation(&j.ObjectMeta, AnnotationHosts, strconv.Itoa(int(r.Counts.Desired)))
	delete(j.Annotations, AnnotationMissed)
	if r.Counts.Missed > 0 {
		j.Annotations[AnnotationMissed] = strconv.Itoa(int(r.Counts.Missed))
	}

	s := batchv1.JobStatus{Active: r.Counts.Running, Succeeded: r.Counts.Succeeded, Failed: r.Counts.Failed}
	s.StartTime = r.Started.DeepCopy()
	// Helm 3 ignores conditions: it considers a Job complete as soon as status.succeeded reaches spec.completions.
	completions := max(r.Counts.Desired, s.Succeeded+1)
	if r.State == reasons.Complete {
		s.CompletionTime = r.Finished.DeepCopy()
		completions = s.Succeeded
	}
	j.Spec.Completions = &completions

	for _, kind := range conditionsByState[r.State] {
		since := metav1.NewTime(now.Truncate(time.Second))
		i := slices.IndexFunc(j.Status.Conditions, func(c batchv1.JobCondition) bool { return c.Type == kind })
		if i >= 0 {
			since = j.Status.Conditions[i].LastTransitionTime
		}
		if r.Finished != nil {
			since = *r.Finished
		}
		s.Conditions = append(s.Conditions, batchv1.JobCondition{
			Type: kind, Status: corev1.ConditionTrue, Reason: r.Reason, Message: r.Message,
			LastProbeTime: since, LastTransitionTime: since,
		})
	}
	j.Status = s
}

var conditionsByState = map[string][]batchv1.JobConditionType{
	JobSuspended:     {batchv1.JobSuspended},
	reasons.Held:     {ConditionBlocked},
	reasons.Blocked:  {ConditionBlocked},
	JobFailing:       {batchv1.JobFailureTarget},
	reasons.Failed:   {batchv1.JobFailureTarget, batchv1.JobFailed},
	reasons.Complete: {batchv1.JobSuccessCriteriaMet, batchv1.JobComplete},
}

// StateOf returns the Job constant for the state of a Job that the API has served, and the condition that explains it.
func StateOf(j *batchv1.Job) (string, batchv1.JobCondition) {
	for _, c := range slices.Backward(j.Status.Conditions) { // see conditionsByState
		switch c.Type {
		case batchv1.JobComplete:
			return reasons.Complete, c
		case batchv1.JobFailed:
			return reasons.Failed, c
		case batchv1.JobFailureTarget:
			return JobFailing, c
		case batchv1.JobSuspended:
			return JobSuspended, c
		case ConditionBlocked:
			if c.Reason == reasons.WaveHeld || c.Reason == reasons.WindowClosed {
				return reasons.Held, c
			}
			return reasons.Blocked, c
		}
	}
	return JobRunning, batchv1.JobCondition{}
}

// Desired returns the number of hosts of a Job that the API has served.
func Desired(j *batchv1.Job) int {
	n, _ := strconv.Atoi(j.Annotations[AnnotationHosts])
	return n
}

// MissedHosts returns the number of hosts that a Job has missed, if the API has served it.
func MissedHosts(j *batchv1.Job) int {
	n, _ := strconv.Atoi(j.Annotations[AnnotationMissed])
	return n
}
