package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	goruntime "runtime"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/events"
	"github.com/picketd/picket/agent/internal/hostinfo"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/others"
	"github.com/picketd/picket/agent/internal/overwritten"
	"github.com/picketd/picket/agent/internal/pods"
	"github.com/picketd/picket/agent/internal/state"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/runtime"
)

const (
	// tick is the longest time that the loop sleeps, so that the liveness check can tell an idle loop from a stuck one.
	tick = 5 * time.Second
	// askWithin is the timeout of the agent's own calls to containerd, which may accept a call and never answer.
	askWithin = 10 * time.Second
)

// containers is the part of package runtime that the agent uses. The pods' workers use only pod.Runtime.
type containers interface {
	pod.Runtime
	Containers(ctx context.Context) ([]runtime.ContainerStatus, error)
	AllUsage(ctx context.Context, ids []string) (map[string]runtime.Usage, error)
	Traffic(podUIDs []string) map[string][]runtime.Interface
	PodUIDs(ctx context.Context) ([]string, error)
	Subscribe(ctx context.Context) <-chan runtime.Event
	Version(ctx context.Context) (string, error)
	ImportImages(ctx context.Context) error
	ImageUsage() (count int, bytes int64)
	ImageTraffic() (peers, registries int64)
	ImagesReceived() []runtime.ReceivedImage
	OpenImageBlob(ctx context.Context, digest string) (*runtime.ImageBlob, error)
	ImageStore(ctx context.Context) (string, error)
	PresentImages(ctx context.Context) (map[string]string, error)
	ImageRoomWanted() <-chan struct{}
	NetworkRefused() string
	LayerUsage(ctx context.Context, id string) (int64, error)
	FlushLog(ctx context.Context, id string) error
	Attach(ctx context.Context, id string, a runtime.AttachConfig) error
	Dial(ctx context.Context, p runtime.PodConfig, port uint16) (net.Conn, error)
	CollectImages(ctx context.Context, pinned []string) (runtime.ImageCollection, error)
	ResolveImage(ctx context.Context, r runtime.ImageRequest) (runtime.ResolvedImage, error)
	ImportImage(ctx context.Context, archive io.Reader, size int64) ([]runtime.ImportedImage, error)
	Close() error
}

// loop owns the agent's state. Only run and the functions that it calls may use the fields below the line.
//
// It is one type because one goroutine owns the state: each method is a step of a turn, or a request that runs between two turns (do).
// Each subject has a file of its own: writes in write.go, updates in rollout.go, host ports in hostports.go, and so on.
type loop struct {
	log     *slog.Logger
	fleet   *fleet
	store   *cluster.Store // the fleet's objects
	state   *state.State
	cache   *api.Cache
	events  *events.Recorder
	runtime containers
	pods    *pods.Set
	// otherPods shows those of other hosts.
	otherPods *others.Pods
	images    *images
	planned   func(took time.Duration) // called after each plan of a DaemonSet, for metrics
	now       func() time.Time
	leastWork time.Duration // how long paced work takes at least: for tests in virtual time, which stands still meanwhile
	// podNumber returns a number that no other pod of this host has had.
	podNumber func() uint64

	calls        chan func()
	ended        chan struct{} // closed when run has returned; from then on nothing reads calls
	imports      chan struct{} // signals that containerd is back, so that imagesDir is imported again
	collect      chan struct{} // signals that unused images should be removed
	born         time.Time
	lastRound    atomic.Int64 // nanoseconds from born to the last turn: clock jumps must not make the loop look stuck
	containerdUp atomic.Bool  // the same as connected, for readers outside the loop
	keeper       atomic.Pointer[keeper]
	wavesAt      wavesAt      // for metrics
	turned       atomic.Int64 // when the last turn began, by the wall clock, in Unix nanoseconds

	// ---- touched by run only
	node       *nodes.Node            // this host's; it is in nodes too
	nodes      map[string]*nodes.Node // all hosts that this one has ever known
	status     nodes.Status           // the status that this host reports about itself
	strain     nodes.Shortages        // when memory, disk and PIDs last ran short here
	members    map[string]member
	hostNews   map[string]*hostNews // of other hosts, see showHosts
	numbers    map[string]int       // of the hosts, see numberOf
	names      []string             // of the hosts, by number
	met        map[string]bool      // hosts that were seen alive since the agent started
	daemonSets map[types.NamespacedName]*daemonSet
	summed     pace                                     // the status of one of them, which reads those of all hosts that are not done
	toSum      []daemonset.Status                       // memory for those, while an update is pending
	excluded   map[types.NamespacedName]map[string]bool // hosts with an exclusion, in force or not, by DaemonSet
	ending     map[manifest.Ref]bool                    // deleted objects that users see until their pods are gone
	emptying   map[string]time.Time                     // deleted namespaces that still had objects then, see endEmptied
	unreadable map[string]error                         // stored objects that are not in effect, by key
	connected  bool                                     // containerd answers
	adopted    bool                                     // the containers that ran when the agent started have been adopted
	adoptAt    time.Time                                // when the next attempt to adopt them may begin
	strays     map[types.UID][]runtime.ContainerStatus  // containers that ran then without a pod record, until their DaemonSet claims them

	roster      map[string]daemonset.Entry // shared with the planner: replaced by a new map, never modified
	rosterNames []string                   // sorted; also shared
	rosterSeen  uint64                     // its version
	foundEntry  uint64                     // this host's entry in the roster when the agent started; 0 is none
	raisedAt    time.Time                  // when a rolling update last raised that entry

	founding  founding
	known     uint               // the highest fleet level that this agent knows
	level     uint               // the fleet level
	outdated  string             // why this agent plans nothing; "" when it knows the fleet level
	reached   state.LevelReached // the level that all hosts know, while the fleet is still below it
	toLevel   time.Time          // when to check whether the fleet level can rise
	lost      lostWrites
	toForget  time.Time // when to delete replaced versions of objects that are no longer needed
	unheardAt time.Time // when a host of the fleet was last found not alive
	// overwrites are the reports of lost writes that could not be placed.
	overwrites *overwritten.Reports

	leaving   bool                            // `picket leave` was called
	out       string                          // why this host is not in the fleet, "" when it is
	toReport  time.Time                       // when to compare the stored Report of this host with the current one; zero is never
	reportErr error                           // why the current Report is not saved
	signedAs  *pki.Identity                   // the identity that this host's objects were last signed with
	toSignOwn time.Time                       // when to sign those anew that it signed with another one; zero is never
	toResign  time.Time                       // when to check for orphans, which a door signs anew
	toLook    time.Time                       // when to read the list of members again; zero is never
	looked    pace                            // it has all hosts
	conflicts map[string]corev1.NodeCondition // conditions of names that two hosts use, by name

	missing    map[string]time.Time // since when manifest files wait for the contents of objects, see isLost
	needsStale bool                 // the DaemonSets, pods or labels here have changed, see findNeeds
	toShed     time.Time            // when to delete contents that this host no longer needs; zero is never

	toEncrypt   bool   // contents may be readable on the disk, or encrypted with a former key, see encrypt
	locked      string // which contents cannot be decrypted, see checkLocked
	lockedStale bool   // some of them may have come from other hosts

	owner       owner         // the fleet and the authorities that the state file belongs to
	bound       owner         // owner, as it is on disk
	boundAs     *pki.Identity // the identity that owner was last compared with
	oldStates   []*oldState
	oldStatesOf *pki.Identity // the identity that oldStates were read with
	toReturn    time.Time     // when to check oldStates again

	leases leases
}

// newLoop reads the state file and the pods' records. It starts nothing.
func newLoop(cfg Config, log *slog.Logger, db *bbolt.DB, rt containers, f *fleet) (*loop, error) {
	l := &loop{
		log: log, fleet: f, store: f.store, runtime: rt, now: time.Now, planned: func(time.Duration) {}, calls: make(chan func()), ended: make(chan struct{}), imports: make(chan struct{}, 1), collect: make(chan struct{}, 1),
		nodes: map[string]*nodes.Node{}, members: map[string]member{}, hostNews: map[string]*hostNews{}, numbers: map[string]int{}, excluded: map[types.NamespacedName]map[string]bool{}, met: map[string]bool{},
		unreadable: map[string]error{},
		toEncrypt:  true, missing: map[string]time.Time{}, lost: lostWrites{}, daemonSets: map[types.NamespacedName]*daemonSet{}, ending: map[manifest.Ref]bool{}, emptying: map[string]time.Time{}, strays: map[types.UID][]runtime.ContainerStatus{},
	}
	var err error
	if l.state, err = state.Open(db, l.now()); err != nil {
		return nil, err
	}
	l.podNumber, l.founding.loop = l.state.Pods.Next, l
	taints, err := nodes.ParseTaints(cfg.Node.Taints)
	if err != nil {
		return nil, fmt.Errorf("node.taints: %w", err)
	}
	if l.strain.Thresholds, err = nodes.ParseThresholds(cfg.Node.PressureThresholds); err != nil {
		return nil, fmt.Errorf("node.pressureThresholds: %w", err)
	}
	capacity, info := hostinfo.Capacity(cfg.DataDir), hostinfo.System()
	info.KubeletVersion = cfg.Version
	l.node, l.known = l.nodeNamed(cfg.Node.Name), cfg.knownLevel()
	l.node.Report = nodes.Report{
		Created: metav1.NewTime(l.state.Born), ConfigFile: cfg.File, Labels: cfg.Node.Labels, Taints: taints,
		Addresses: nodes.Addresses(cfg.apiAddress(), cfg.Node.Name), Capacity: capacity, Info: info,
		Problems: map[corev1.NodeConditionType]nodes.Problem{}, MetricsPort: cfg.metricsPort(), Level: l.known,
		GossipKeys: cfg.gossipKeys(), Certificates: cfg.certificates(f.identity()),
	}
	l.status = nodes.NewStatus(l.now())
	l.cache = api.NewCache(l.state.Versions.Next)
	l.otherPods = others.New(l.cache, f.statuses, log)
	l.events = events.NewRecorder(l.cache, l.node.Name, l.now)
	l.images = newImages(l)
	host := pod.Host{NodeName: l.node.Name, Hostname: hostinfo.Hostname(), IPs: []string{cfg.hostIP()}, Allocatable: capacity}
	l.pods = pods.New(&pod.Config{
		Runtime: rt, Objects: configs{l.cache}, Tags: l.images, Host: func() pod.Host { return host }, Dir: cfg.podsDir(), SeccompDir: cfg.seccompDir(),
		PodLogs: cfg.Runtime.PodLogs, ContainerLogs: cfg.Runtime.ContainerLogs, Log: log, Checks: pod.NewChecks(),
		FlushLog:         rt.FlushLog,
		OnlyFromRegistry: func(p *corev1.Pod) bool { return l.onlyFromRegistry(p) },
		OnEvent: func(p *corev1.Pod, eventType, reason, message string) {
			if eventType == corev1.EventTypeWarning {
				log.Warn(message, "reason", reason, "pod", p.Namespace+"/"+p.Name)
			}
			l.events.Record(events.ReferenceTo("v1", "Pod", p), eventType, reason, message)
		},
	}, l.cache)
	l.pods.Config.ExpiringLogs = pod.OpenExpiringLogs(l.pods.Config, cfg.expiringLogsFile(), l.now())
	for _, err := range slices.Concat(l.store.Damaged(), l.pods.Load(l.now()), []error{checkFormat(db)}) {
		switch newer := (*state.NewerError)(nil); {
		case errors.As(err, &newer):
			l.trouble("NewerFormat", err)
		case err != nil:
			l.trouble("StateDamaged", err)
		}
	}
	f.grants = grants{l.cache, f}.may
	l.readRoster()
	if s, ok := f.roster.Standing(l.node.Name); ok {
		l.foundEntry = s.Entry
	}
	if l.owner, err = readOwner(db); err != nil {
		return nil, err
	}
	l.bound, l.boundAs = l.owner, f.identity()
	l.load()
	l.reportStateKeys()
	l.reached, l.toLevel = l.state.Reached(), l.now().Add(levelEvery)
	l.lookForLost()
	if l.overwrites, err = overwritten.Open(db, l.store, l.reportOverwritten, l.now()); err != nil {
		l.trouble("StateDamaged", err)
	}
	l.setProblem(conditionOverwritten, "Overwritten", l.overwrites.Message())
	l.reportHost()
	l.born = l.now()
	l.unheardAt, l.toForget = l.born, l.born.Add(forgetAfter)
	l.toReturn, l.toResign = l.born, l.born.Add(resignEvery)
	return l, nil
}

// trouble reports a problem of this host in the log and as an event of its Node. It is safe for concurrent use.
func (l *loop) trouble(reason string, err error) {
	l.log.Warn("trouble", "reason", reason, "error", err)
	l.events.Record(l.node.Reference(), corev1.EventTypeWarning, reason, err.Error())
}

// failed is trouble for an operation that is retried. It logs an error, so the failure becomes a condition if it recurs (health.Failures).
func (l *loop) failed(reason string, err error) {
	l.log.Error("operation failed", "reason", reason, "error", err)
	l.events.Record(l.node.Reference(), corev1.EventTypeWarning, reason, err.Error())
}

// run is the loop. It handles one event at a time and calls turn after each, until ctx ends.
func (l *loop) run(ctx context.Context) {
	defer close(l.ended)
	news := l.runtime.Subscribe(ctx)
	l.reportContainerd(false) // until containerd has answered
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			l.pods.Abandon()
			return
		case call := <-l.calls:
			call()
			goruntime.Gosched() // who asked answers its client before the loop acts
		case e, ok := <-news:
			if !ok {
				news = nil
				continue
			}
			l.heard(ctx, e)
		case <-l.pods.Reported():
			for _, name := range l.pods.TakeReports(l.now()) {
				l.daemonSet(name).dirty = true
			}
			l.needsStale = true
		case <-l.store.News():
			l.objectsChanged()
		case <-l.fleet.statuses.News():
			l.statusesChanged()
		case <-l.fleet.changes():
			l.lookBy(l.looked.next(l.now()))
		case <-timer.C:
		}
		timer.Reset(l.round(ctx))
		l.lastRound.Store(int64(l.now().Sub(l.born)))
	}
}

// do runs f in the loop, waits for it and returns its error. If ctx ends first, f may still run. A panic in f is returned as an error,
// so that one bad request or manifest cannot crash the agent, or crash-loop it.
func (l *loop) do(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	call := func() {
		defer func() {
			if r := recover(); r != nil {
				stack := make([]byte, 8<<10)
				l.log.Error("panic", "panic", r, "stack", string(stack[:goruntime.Stack(stack, false)]))
				done <- fmt.Errorf("picketd has a bug: %v", r)
			}
		}()
		done <- f()
	}
	select {
	case l.calls <- call:
	case <-l.ended:
		return apierrors.NewServiceUnavailable("picketd is shutting down")
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// heard handles an event from containerd. The loop and all workers learn whether containerd is connected. An event about a container
// goes to its pod's worker.
func (l *loop) heard(ctx context.Context, e runtime.Event) {
	switch e.Kind {
	case runtime.EventConnected:
		l.adoptAt = time.Time{}
		l.setConnected(ctx, true) // the next turn adopts the running containers, unless that has been done
		l.pods.Broadcast(e)
	case runtime.EventDisconnected:
		l.setConnected(ctx, false)
		l.pods.Broadcast(e)
	default:
		l.pods.Deliver(e)
	}
}

// takeOver adopts the running containers. It retries until it has succeeded once, with a pause of one tick between attempts:
// containerd may accept the call and never answer, and the loop has other work to do.
func (l *loop) takeOver(ctx context.Context) {
	if !l.connected || l.adopted || l.now().Before(l.adoptAt) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	l.adopted = l.adopt(ctx)
	l.adoptAt = l.now().Add(tick)
}

func (l *loop) setConnected(ctx context.Context, up bool) {
	if up {
		ctx, cancel := context.WithTimeout(ctx, askWithin)
		defer cancel()
		if v, err := l.runtime.Version(ctx); err == nil {
			l.node.Report.Info.ContainerRuntimeVersion = containerdName(v)
			l.reportHost()
		}
		ring(l.imports)
	}
	if l.connected != up {
		l.log.Info("containerd", "connected", up, "version", l.node.Report.Info.ContainerRuntimeVersion)
	}
	l.connected = up
	l.containerdUp.Store(up)
	l.reportContainerd(up)
}

// ring signals a channel with a buffer of one. It does nothing when a signal is already pending.
func ring(bell chan struct{}) {
	select {
	case bell <- struct{}{}:
	default:
	}
}
