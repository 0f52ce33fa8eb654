// Package whyinfo has the responses that explain a rollout and its images. Package daemonset builds them.
package whyinfo

import (
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

// Why describes a DaemonSet's rollout and the state of each host, as the responding host knows them. `picket why` prints it.
type Why struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"` // namespace, name, uid and generation of the DaemonSet
	Rollout           Rollout           `json:"rollout"`
	// Waves are those of the annotation picket.io/waves; none if the DaemonSet has no waves.
	Waves []Wave `json:"waves,omitempty"`
	// Settings are those of a protected DaemonSet, with their sources.
	Settings []protect.Setting `json:"settings,omitempty"`
	// Window is the maintenance window. Check is the responding host's last result of the open wave's check.
	Window window.State     `json:"window,omitzero"`
	Check  *wavecheck.Round `json:"check,omitempty"`
	// Failure is the stored failure of an update, until it is corrected or accepted.
	Failure *failure.Failure `json:"failure,omitempty"`
	// Images are the tagged images of the current revision.
	Images []Image `json:"images,omitempty"`
	Hosts  []Host  `json:"hosts"` // in the order of their turns
	// Omitted is how many hosts OmitWell has left out.
	Omitted int `json:"omitted,omitempty"`
}

// OmitWell removes the hosts whose pod is available and up to date, which are nearly all hosts of a large fleet.
func (w *Why) OmitWell() {
	all := len(w.Hosts)
	w.Hosts = slices.DeleteFunc(w.Hosts, func(h Host) bool {
		isNotable := h.Reason != "" || h.LabelsChanged || h.Anomaly || h.LastStop.IsUncleanStop()
		isDone := h.Placed && h.Current && h.State == reasons.Available
		return isDone && !isNotable
	})
	w.Omitted = all - len(w.Hosts)
}

// OnlyAnomalies returns a copy that has only the hosts with an anomaly.
func (w *Why) OnlyAnomalies() *Why {
	anomalous := *w
	anomalous.Hosts = slices.DeleteFunc(slices.Clone(w.Hosts), func(h Host) bool { return !h.Anomaly })
	return &anomalous
}

// Rollout describes the rollout as a whole.
type Rollout struct {
	// State is Complete, Progressing, Blocked, Held, Paused, WaitingForDelete, NoHosts, WaitingForWindow, WaitingForReboot, Unavailable or
	// RolledBack, from package reasons.
	State   string `json:"state"`
	Message string `json:"message"` // one sentence
	// Command is a command that lets the rollout continue, if there is one.
	Command      string `json:"command,omitempty"`
	Revision     int64  `json:"revision"` // the current one, as `rollout history` numbers it
	RevisionHash string `json:"revisionHash"`
	Desired      int32  `json:"desired"`
	Updated      int32  `json:"updated"`
	Available    int32  `json:"available"`
	// Restored counts the pods of the restored revision after a rollback. They do not count as Updated.
	Restored int32 `json:"restored,omitempty"`
	// Files names the manifest files that made the last change, if files made it.
	Files string `json:"files,omitempty"`
	// Undo is the command that returns to the last good revision, while a user's change is in progress.
	Undo string `json:"undo,omitempty"`
	// TurnSeconds is the average of Host.TurnSeconds, over the hosts that have measured it.
	TurnSeconds float64 `json:"turnSeconds,omitempty"`
}

// RestoredPods returns Restored. The last release reports that number as Updated.
func (r Rollout) RestoredPods() int32 { return max(r.Restored, r.Updated) }

// Turn returns TurnSeconds.
func (r Rollout) Turn() time.Duration { return time.Duration(r.TurnSeconds * float64(time.Second)) }

// Image is the digest that all hosts use for a tag.
type Image struct {
	Reference string `json:"reference"`
	// Digest is the digest of the manifest or index. It is empty if the lookup failed, so that each host follows its pull policy.
	Digest string `json:"digest,omitempty"`
	// Reason and Message are set if the lookup has failed. Reason is one of ConditionImages.
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
}

// Host describes one host of the fleet.
type Host struct {
	Host   string `json:"host"`
	Placed bool   `json:"placed"`
	// Wave is the number of the host's wave, from 1; 0 if there are no waves, or if the DaemonSet is not placed on the host.
	Wave int `json:"wave,omitempty"`
	// Guess: the host has sent no status for this generation. Placed and By are then derived from its labels and taints.
	Guess bool `json:"guess,omitempty"`
	// By is the label or taint that decides; empty if the DaemonSet requires none.
	By           string `json:"by,omitempty"`
	Pod          string `json:"pod,omitempty"`
	Revision     int64  `json:"revision,omitempty"` // 0 if it is no longer in the history
	RevisionHash string `json:"revisionHash,omitempty"`
	Current      bool   `json:"current"`
	// State is Available, Ready, NotReady, Updating, Terminating, Failed, Silent, NoPod, NotPlaced, Stopped or Rebooting, from package reasons.
	State string `json:"state"`
	// Since is when that state began, as far as is known.
	Since *metav1.Time `json:"since,omitempty"`
	// Until is when the host's soak time, minReadySeconds or back-off ends. FailsAt is when its new pod fails unless it becomes available.
	Until   *metav1.Time `json:"until,omitempty"`
	FailsAt *metav1.Time `json:"failsAt,omitempty"`
	// Message is why the host is not available or not up to date. Reason is the host's code for that, such as CrashLoopBackOff.
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
	// Disruptions counts the disruptions of the current revision's pod to which picket.io/max-restarts applies.
	Disruptions int `json:"disruptions,omitempty"`
	// Compared: the host compares its new pod with its old pod now. Anomaly: that shows an anomaly, or did so at the end of its wave.
	Compared bool `json:"compared,omitempty"`
	Anomaly  bool `json:"anomaly,omitempty"`
	// Override is the number of the override in the revision of the host's pod, or of the override that a new pod would get; 0 for none.
	// OverrideNodes is its selector. OverrideName is its name, or its selector if it has no name.
	Override      int    `json:"override,omitempty"`
	OverrideName  string `json:"overrideName,omitempty"`
	OverrideNodes string `json:"overrideNodes,omitempty"`
	// LabelsChanged: the pod was created for other labels. Another override matches now, or a value that was copied from the Node differs.
	LabelsChanged bool `json:"labelsChanged,omitempty"`
	// Stop is set if a user has stopped the daemon on this host.
	Stop *stopped.Stop `json:"stop,omitempty"`
	// LastStop is set if the predecessor of the host's pod did not stop cleanly.
	LastStop exits.Outcome `json:"lastStop,omitzero"`
	// TurnSeconds is how long the update to the host's pod took, from the stop of the old pod until the new pod was available.
	TurnSeconds float64 `json:"turnSeconds,omitempty"`
}

// Wave describes one wave of a rollout. WhyHost.Wave assigns the hosts to it.
type Wave struct {
	// Selector is as the user wrote it; "" for the last wave, which has all other hosts.
	Selector string `json:"selector"`
	State    string `json:"state"` // one of the Wave constants
	// SoakSeconds is how long the wave's pods must have been available before it ends. With Hold it ends by `picket rollout promote`.
	SoakSeconds int64 `json:"soakSeconds,omitempty"`
	Hold        bool  `json:"hold,omitempty"`
	// Hosts is the number of hosts on which the DaemonSet is placed, Updated how many of them run the current revision, Available how
	// many of these are available.
	Hosts     int32 `json:"hosts"`
	Updated   int32 `json:"updated"`
	Available int32 `json:"available"`
	// Until is the earliest end of a wave that is soaking.
	Until *metav1.Time `json:"until,omitempty"`
}

// WithHosts returns the waves that an update does not skip. It waits in a first wave that has no hosts.
func WithHosts(waves []Wave) (kept []Wave) {
	for i, w := range waves {
		if i == 0 || w.Hosts > 0 {
			kept = append(kept, w)
		}
	}
	return kept
}

// These are the states of a wave, besides reasons.Soaking (its pods have to stay available for some time) and reasons.Held (its hosts are
// updated, and it waits for a promotion).
const (
	WaveWaiting = "Waiting" // it has not begun
	WaveOpen    = "Open"    // its hosts are updating
	WaveStuck   = "Stuck"   // it does not end by itself, because no host has tried the new revision, or cannot begin
	WaveDone    = "Done"
)
