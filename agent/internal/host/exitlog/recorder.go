package exitlog

import (
	"fmt"
	"sync"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// A daemon's exits get lineBurst lines in the agent's log, and then one line per lineInterval.
const (
	lineBurst    = 10
	lineInterval = 10 * time.Minute
)

// Recorder stores the exits that the workers of pods report, and tells the user about them. It is safe for concurrent use.
type Recorder struct {
	*Store
	env     *core.Env
	podLogs string

	budgetsMu sync.Mutex
	budgets   map[types.NamespacedName]*lineBudget
}

type lineBudget struct {
	*rate.Limiter
	omitted int // exits since the last line
}

// NewRecorder opens the record in dir, and makes it the receiver of the exits of a host's pods.
func NewRecorder(env *core.Env, dir string, config *pod.Config) *Recorder {
	r := &Recorder{Store: Open(dir, env.Log), env: env, podLogs: config.PodLogs, budgets: map[types.NamespacedName]*lineBudget{}}
	config.RecordExit = r.record
	return r
}

func (r *Recorder) record(p *corev1.Pod, e pod.Exit) {
	if !pods.IsDaemon(p) {
		return // other pods keep their status and their logs until they are deleted
	}
	daemon := pods.Owner(p)
	isNew, err := r.Add(daemon, e.ID, e.Exit, pod.LogPath(r.podLogs, p, e.Container, e.Attempt))
	isWorthALine := e.Cause != exits.Stopped || err != nil
	if !isNew || !isWorthALine {
		return
	}

	message := fmt.Sprintf("container %s of DaemonSet %s %s", e.Container, daemon, e.Text())
	if ds, exists := r.env.Cache.Get(objects.ResourceDaemonSets, daemon.Namespace, daemon.Name); exists && e.IsUncleanStop() {
		r.env.Events.Record(events.ReferenceTo("apps/v1", "DaemonSet", ds), corev1.EventTypeWarning, reasons.UncleanStop, message)
	}

	omitted, isAllowed := r.spendLine(daemon)
	if !isAllowed {
		return
	}
	log := r.env.Log.With("daemonset", daemon.String(), "pod", p.Name, "cause", string(e.Cause), "exitCode", e.Code)
	if omitted > 0 {
		log = log.With("exitsNotLogged", omitted)
	}
	if err != nil {
		log = log.With("notRecorded", err)
	}
	log.Warn(message)
}

// spendLine reports whether an exit gets a line, and how many exits since the last line have got none.
func (r *Recorder) spendLine(daemon types.NamespacedName) (omitted int, isAllowed bool) {
	r.budgetsMu.Lock()
	defer r.budgetsMu.Unlock()
	b := r.budgets[daemon]
	if b == nil {
		b = &lineBudget{Limiter: rate.NewLimiter(rate.Every(lineInterval), lineBurst)}
		r.budgets[daemon] = b
	}

	if !b.AllowN(r.env.Now(), 1) {
		b.omitted++
		return 0, false
	}
	omitted, b.omitted = b.omitted, 0
	return omitted, true
}
