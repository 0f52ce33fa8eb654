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
	mu      sync.Mutex
	byPod   map[types.UID]map[string]*refusal // then by action
	message string
	changed time.Time // of message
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

// Message returns the message of condition.PodRequestsRefused; "" if nothing persists. It has a line for each DaemonSet or bare pod, which
// is the same on all hosts with the same problem. Package report parses the lines. Call Message regularly: it also frees memory.
func (s *Refusals) Message(ownPods func() []*corev1.Pod) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, lines := time.Now(), []string(nil)
	if len(s.byPod) > 0 {
		lines = s.sweep(ownPods(), now)
	}
	slices.Sort(lines)
	if lines = slices.Compact(lines); len(lines) > maxLines {
		lines = append(lines[:maxLines], "the API requests of more pods also keep failing")
	}
	if message := strings.Join(lines, "\n"); message != s.message && (message == "" || now.Sub(s.changed) >= messageInterval) {
		s.message, s.changed = message, now
	}
	return s.message
}

// sweep forgets what is over, and returns a line for each pod with refusals that persist.
func (s *Refusals) sweep(own []*corev1.Pod, now time.Time) (lines []string) {
	kept := map[types.UID]map[string]*refusal{}
	for _, p := range own {
		actions := s.byPod[p.UID]
		maps.DeleteFunc(actions, func(_ string, r *refusal) bool {
			return now.Sub(r.last) > r.retention || r.granted != nil && r.granted()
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
			lines = append(lines, workloadOf(p)+": its API requests keep failing: "+strings.Join(texts, "; "))
		}
	}
	s.byPod = kept
	return lines
}

func workloadOf(p *corev1.Pod) string {
	if owner := metav1.GetControllerOfNoCopy(p); owner != nil && owner.Kind == "DaemonSet" {
		return "DaemonSet " + p.Namespace + "/" + owner.Name
	}
	return "Pod " + p.Namespace + "/" + p.Name
}
