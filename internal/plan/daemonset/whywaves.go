package daemonset

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

// wavePosition returns where the update in waves is.
func (b whyBuilder) wavePosition() Position {
	if len(b.course.Waves) == 0 {
		return Position{}
	}
	current, _ := b.currentRevision()
	return b.course.currentPosition(b.ds, normalizedCopy(b.ds, b.statuses, current), false)
}

// addWaves sets why.Waves and the wave of each host.
func (b whyBuilder) addWaves(why *whyinfo.Why) {
	if len(b.course.Waves) == 0 {
		return
	}
	waves := make([]whyinfo.Wave, len(b.course.Waves))
	for i, w := range b.course.Waves {
		waves[i] = whyinfo.Wave{Selector: w.Selector, SoakSeconds: int64(w.Soak / time.Second), Hold: w.Hold}
	}
	for i := range why.Hosts {
		h := &why.Hosts[i]
		node := b.nodes[h.Host]
		if h.Placed && node != nil {
			h.Wave = int(b.waveOf(h, node))
			w := &waves[h.Wave-1]
			w.Hosts++
			w.Updated += oneIf(h.Current)
			w.Available += oneIf(h.Current && h.State == reasons.Available)
		}
	}
	at := b.wavePosition()
	for i := range waves {
		w := &waves[i]
		number := uint(i + 1)
		switch {
		case number == at.Wave:
			w.State = at.State
			if at.State == reasons.Soaking {
				w.Until = &metav1.Time{Time: at.Until}
			}
		case number < at.Wave, at.Wave == 0 && w.Available == w.Hosts:
			w.State = whyinfo.WaveDone
		case at.Wave == 0:
			w.State = whyinfo.WaveOpen
		default:
			w.State = whyinfo.WaveWaiting
		}
	}
	why.Waves = waves
}

// describeStuckWave explains a wave in which no host has run the revision. A wave without hosts usually has a misspelled label.
func (b whyBuilder) describeStuckWave(position string) (why, command string) {
	wave := b.wavePosition().Wave
	mayBelong := func(s Status) bool {
		node := b.nodes[s.Node]
		placed, _, _ := b.hostPlacement(s, node)
		if node == nil {
			return true // its labels are unknown
		}
		return placed && WaveOf(b.course.Waves, labels.Set(node.Labels)) == wave
	}
	if slices.ContainsFunc(b.statuses, mayBelong) {
		return position, promoteCommand(b.ds) + "  # the other hosts then get the revision untested"
	}
	return b.course.waveTitle(wave) + " matches no host that runs this DaemonSet",
		"picket get nodes --show-labels  # then correct the labels or the annotation " + protect.Waves + "; to skip the wave, run: " + promoteCommand(b.ds)
}

// waveOf returns the wave in which a host has its turn. A host that missed its own wave has its turn in the last wave.
func (b whyBuilder) waveOf(h *whyinfo.Host, node *corev1.Node) uint {
	wave := WaveOf(b.course.Waves, labels.Set(node.Labels))
	missedWave := b.course.Stage.HasEnded(wave) && !h.Current && h.State != reasons.Updating
	losesPod := h.Reason == CodeRemoval.String()
	if missedWave || losesPod {
		return uint(len(b.course.Waves))
	}
	return wave
}

// PromotionWarning returns why the waves so far do not show that the revision works; "" if they do, or if there is nothing to promote.
// The text changes only when a host moves from one kind of problem to another, so that a confirmation can refer to it.
func PromotionWarning(w *whyinfo.Why) string {
	wave := slices.IndexFunc(w.Waves, func(wave whyinfo.Wave) bool { return wave.State != whyinfo.WaveDone }) + 1
	if wave == 0 || wave == len(w.Waves) {
		return ""
	}
	state := w.Waves[wave-1].State
	shownNumber := len(whyinfo.WithHosts(w.Waves[:wave]))
	var unreachable, failing, unable, problems []string
	for _, h := range w.Hosts {
		isNext := h.Wave == wave && state == whyinfo.WaveWaiting
		switch {
		case h.Wave == 0 || h.Wave > wave || isNext:
			// The host is not placed, or its wave has not begun.
		case h.State == reasons.Silent, h.State == reasons.Rebooting:
			unreachable = append(unreachable, h.Host)
		case h.State != reasons.Available:
			failing = append(failing, h.Host)
		case h.Reason == CodeAside.String():
			unable = append(unable, h.Host)
		}
	}
	add := func(problem string, hosts []string) {
		if len(hosts) > 0 {
			problems = append(problems, problem+Named(hosts))
		}
	}
	add("no pod is available on ", failing)
	add("the new pod cannot be created on ", unable)
	add("picket cannot reach ", unreachable)
	if len(problems) == 0 && state != whyinfo.WaveWaiting && w.Waves[wave-1].Available == 0 {
		problems = append(problems, fmt.Sprintf("no host in wave %d runs it", shownNumber))
	}
	if w.Check != nil {
		hasPassed := w.Check.Outcome == wavecheck.Passed && state != whyinfo.WaveStuck
		if !hasPassed {
			problems = append(problems, fmt.Sprintf("wave %d has not passed its check", shownNumber))
		}
	}
	if len(problems) == 0 {
		return ""
	}
	return fmt.Sprintf("revision %d may not work: %s", w.Rollout.Revision, strings.Join(problems, "; "))
}
