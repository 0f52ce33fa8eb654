package podapi

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/protocol/finding"
)

const (
	// A refusal is reported after minAttempts that span minDuration. Requests within attemptLength are one attempt.
	minAttempts, minDuration, attemptLength = 3, 30 * time.Second, 5 * time.Second
	// A refusal is forgotten after this pause, which is longer than the back-off of a crashing container.
	refusalRetention = 15 * time.Minute
	// Throttling is forgotten sooner, because occasional bursts do no harm.
	throttlingRetention = time.Minute
	// maxActions bounds the memory for one pod. maxLines and maxLineActions bound the message.
	maxActions, maxLines, maxLineActions = 32, 5, 3
	// messageInterval is the least time between two changes of a message, because each change is sent to all hosts.
	messageInterval = time.Minute

	throttledAction = "throttled"
	throttledFix    = "it exceeds the limits for one pod, so make it send fewer or smaller requests, for example only for its own host's pods"
)

// Refusals finds the pods whose requests keep being refused or throttled. It is safe for concurrent use. The zero value is ready for use.
type Refusals struct {
	mu       sync.Mutex
	byPod    map[types.UID]map[string]*refusal // then by action
	findings []finding.Finding
	changed  time.Time // of findings
}

// refusal holds the failed attempts of one pod at one action.
type refusal struct {
	fix       string
	granted   func() bool // may be nil
	retention time.Duration

	attempts             int
	first, attempt, last time.Time // attempt is when the last attempt began
	longestPause         time.Duration
}

// persists reports whether the attempts continue. The next one may be twice as late as those before, because clients back off.
func (r *refusal) persists(now time.Time) bool {
	return r.attempts >= minAttempts && r.last.Sub(r.first) >= minDuration && now.Sub(r.last) <= 2*r.longestPause+minDuration
}

// Observe records a request.
func (s *Refusals) Observe(request api.PodRequest) {
	retention := refusalRetention
	if request.Result == api.PodThrottled {
		request.Action, request.Fix, retention = throttledAction, cmp.Or(request.Fix, throttledFix), throttlingRetention
	} else if request.Action == "" {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if request.Result == api.PodServed {
		delete(s.byPod[request.Pod.UID], request.Action)
		return
	}
	if s.byPod == nil {
		s.byPod = map[types.UID]map[string]*refusal{}
	}
	if s.byPod[request.Pod.UID] == nil {
		s.byPod[request.Pod.UID] = map[string]*refusal{}
	}
	now, actions := time.Now(), s.byPod[request.Pod.UID]
	r := actions[request.Action]
	if r == nil {
		if len(actions) >= maxActions && request.Action != throttledAction {
			return
		}
		r = &refusal{retention: retention, first: now, last: now}
		actions[request.Action] = r
	}
	if now.Sub(r.attempt) >= attemptLength {
		r.attempts, r.attempt = r.attempts+1, now
	}
	r.fix, r.granted, r.longestPause, r.last = request.Fix, request.Granted, max(r.longestPause, now.Sub(r.last)), now
}

// Findings returns the findings of the condition PodRequestsRefused; none if nothing persists. Each DaemonSet or bare pod has one finding,
// which is the same on all hosts with the same problem. Call Findings regularly: it also frees memory.
func (s *Refusals) Findings(ownPods func() []*corev1.Pod) []finding.Finding {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, found := time.Now(), []finding.Finding(nil)
	if len(s.byPod) > 0 {
		found = s.sweep(ownPods(), now)
	}
	slices.SortFunc(found, func(a, b finding.Finding) int { return strings.Compare(finding.Message(a), finding.Message(b)) })
	found = slices.Compact(found)
	if len(found) > maxLines {
		found = append(found[:maxLines], finding.Finding{Message: "the API requests of more pods also keep failing"})
	}
	if !slices.Equal(found, s.findings) && (len(found) == 0 || now.Sub(s.changed) >= messageInterval) {
		s.findings, s.changed = found, now
	}
	return s.findings
}

// sweep forgets what is over, and returns a finding for each pod with refusals that persist.
func (s *Refusals) sweep(own []*corev1.Pod, now time.Time) (found []finding.Finding) {
	kept := map[types.UID]map[string]*refusal{}
	for _, p := range own {
		actions := s.byPod[p.UID]
		maps.DeleteFunc(actions, func(_ string, r *refusal) bool {
			return now.Sub(r.last) > r.retention || (r.granted != nil && r.granted())
		})
		if len(actions) == 0 || pods.IsFinished(p) {
			continue
		}
		kept[p.UID] = actions
		var texts []string
		for _, action := range slices.Sorted(maps.Keys(actions)) {
			if r := actions[action]; r.persists(now) {
				texts = append(texts, action+": "+r.fix)
			}
		}
		if len(texts) > maxLineActions {
			texts = append(texts[:maxLineActions], "and more")
		}
		if len(texts) > 0 {
			found = append(found, findingFor(p, "its API requests keep failing: "+strings.Join(texts, "; ")))
		}
	}
	s.byPod = kept
	return found
}

func findingFor(p *corev1.Pod, message string) finding.Finding {
	if owner := metav1.GetControllerOfNoCopy(p); owner != nil && owner.Kind == "DaemonSet" {
		return finding.Finding{Namespace: p.Namespace, DaemonSet: owner.Name, Message: message}
	}
	return finding.Finding{Namespace: p.Namespace, Pod: p.Name, Message: "Pod " + p.Namespace + "/" + p.Name + ": " + message}
}
