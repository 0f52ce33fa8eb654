package daemonset

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/labels"
)

// This file has what a host does while its wave is not open, and in its wave until the soak time is over. See stage.go.

// isShut reports whether this host's wave is not open.
func (p *planner) isShut() bool {
	return p.Placement.ShouldRun && !p.view.Common.Stage.isOpen(p.wave())
}

// wave returns the number of this host's wave; 0 if there are no waves.
func (p *planner) wave() uint { return WaveOf(p.view.Waves, labels.Set(p.self.Node.Labels)) }

// isEarly reports whether this host will not start its update under the present view because its wave is not open. One that is in its turn
// already, or is through, has nothing to wait for.
func (p *planner) isEarly() bool {
	if p.Memory.Updating || !p.isShut() {
		return false
	}
	pod, alone := p.alone()
	return !alone || !p.current(pod) || p.soaks(pod)
}

// soaks reports whether an available pod of the current revision has still to prove itself before the next wave begins. Once no update is left
// to wait for it, it has not.
func (p *planner) soaks(pod Pod) bool {
	end := p.soaksUntil(pod)
	if p.view.Common.Stage.Waves == 0 || p.view.Common.Stage.isLast() || !p.now.Before(end) || p.rule.isSettled() {
		return false
	}
	p.wake(end)
	return true
}

func (p *planner) soaksUntil(pod Pod) time.Time {
	if len(p.view.Waves) == 0 {
		return time.Time{}
	}
	return p.availableAt(pod).Add(p.view.Waves[p.wave()-1].Soak)
}

// awaitsWave reports whether the host's wave is still to come in an update that is under way. Until then it tries nothing new by accident.
func (p *planner) awaitsWave() bool {
	return p.ruling.Pending && p.Placement.ShouldRun && p.view.Common.Stage.isAhead(p.wave())
}

// next returns the revision that a pod has which is made now. Before the host's wave it is the one that most other hosts run. An old pod that
// did not recover gets the new revision: see replace.
func (p *planner) next() string {
	if !p.awaitsWave() || p.Memory.Anew {
		return p.view.Revision
	}
	count := map[string]int{}
	for _, w := range p.view.Others {
		if s := w.Status; s.Available && s.Revision != p.view.Revision && slices.Contains(p.view.Earlier, s.Revision) {
			count[s.Revision]++
		}
	}
	next := p.view.Revision
	for _, revision := range p.view.Earlier { // the newest is the last
		if count[revision] > 0 && count[revision] >= count[next] {
			next = revision
		}
	}
	return next
}

// recovers reports whether a pod that is not available may still become so by itself. Before the host's wave it has the progress deadline
// for that, unless it is what an update has just brought and is not even ready.
func (p *planner) recovers(old Pod) bool {
	if !p.awaitsWave() || p.Memory.Updating && !old.Ready && old.Revision != p.next() {
		return false
	}
	since := old.Created
	if old.UnreadySince.After(since) {
		since = old.UnreadySince
	}
	end := since.Add(deadline(p.view.DaemonSet))
	if !p.now.Before(end) {
		return false
	}
	p.wake(end)
	return true
}

// itsWave returns the reason why a host waits for its wave. A host that missed its own has its turn in the last one.
func (p *planner) itsWave() because {
	s, wave := p.view.Common.Stage, p.wave()
	if p.view.TooOld != "" {
		return because{code: CodeNoWaves, detail: p.view.TooOld}
	}
	if !s.isAhead(wave) {
		wave = s.Waves
	}
	why := because{code: CodeWave, detail: fmt.Sprintf("%d/%d", wave, s.Waves), more: p.view.Waves[wave-1].Selector}
	if now, open := s.current(); open {
		why.more += fmt.Sprintf(", wave %d is open", now)
	}
	why.more = strings.TrimPrefix(why.more, ", ")
	return why
}

// wave returns the wave that the host told last that it waits for; 0 if it did not. One whose pod was not available then told the reason of
// that: its labels say the wave if it is lost.
func (w Word) wave() uint {
	if told := w.Status.toldWave(); told > 0 || !w.Status.isEarly() {
		return told
	}
	return w.Wave
}

// toldWave returns the wave in a status with CodeWave, 0 in others.
func (s *Status) toldWave() uint {
	if s.Code != CodeWave {
		return 0
	}
	number, _, _ := strings.Cut(s.Detail, "/")
	wave, _ := strconv.ParseUint(number, 10, 16)
	return uint(wave)
}

// advance sets the stage that follows, if the present one is through.
func (p *planner) advance() {
	s := p.view.Common.Stage
	if s.Waves == 0 || p.view.TooOld != "" || Paused(p.view.DaemonSet) {
		return
	}
	wave, _ := s.current()
	self := Word{Status: p.Status, Told: true}.Peer(p.view.Revision)
	p.Stage, _ = p.rule.nextStage(self, p.view.Waves[min(wave, s.Waves)-1].Hold, p.view.Ran)
}
