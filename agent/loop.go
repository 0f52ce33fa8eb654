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
	appsv1 "k8s.io/api/apps/v1"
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
	// runtimeTimeout is the timeout of the agent's own calls to containerd, which may accept a call and never answer.
	runtimeTimeout = 10 * time.Second
)

// containerRuntime is the part of package runtime that the agent uses. The pods' workers use only pod.Runtime.
type containerRuntime interface {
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
	runtime containerRuntime
	pods    *pods.Set
	// otherPods shows those of other hosts.
	otherPods   *others.Pods
	digests     *digestCache
	observePlan func(took time.Duration) // called after each plan of a DaemonSet, for metrics
	now         func() time.Time
	leastWork   time.Duration // how long paced work takes at least: for tests in virtual time, which stands still meanwhile
	// podNumber returns a number that no other pod of this host has had.
	podNumber func() uint64

	objects  objectRouter
	listener hostListener
	// extraPods returns the pods that this host publishes in its Report.
	extraPods func() []*corev1.Pod
	// completeStatus adds to the status of a DaemonSet what other owners know about its current revision.
	completeStatus func(ds *appsv1.DaemonSet, revision string)

	requests          chan func()
	stopped           chan struct{} // closed when run has returned; from then on nothing reads calls
	imports           chan struct{} // signals that containerd is back, so that imagesDir is imported again
	diskPressureBegan chan struct{} // signals that unused images should be removed
	startedAt         time.Time
	lastRound         atomic.Int64 // nanoseconds from born to the last turn: clock jumps must not make the loop look stuck
	containerdUp      atomic.Bool  // containerd answers
	keeper            keeperView
	wavesAt           wavesAt // for metrics

	// ---- touched by run only
	node              *nodes.Node            // this host's; it is in nodes too
	nodes             map[string]*nodes.Node // all hosts that this one has ever known
	status            nodes.Status           // the status that this host reports about itself
	shortages         nodes.Shortages        // when memory, disk and PIDs last ran short here
	members           map[string]member
	pendingChanges    map[string]*pendingChange // of other hosts, see publishChanges
	hostNumbers       map[string]int            // of the hosts, see numberOf
	hostNames         []string                  // of the hosts, by number
	everAlive         map[string]bool           // hosts that were seen alive since the agent started
	entries           map[types.NamespacedName]*entry
	aggregatePace     pace                                     // the status of one of them, which reads those of all hosts that are not done
	aggregateBuffer   []daemonset.Status                       // memory for those, while an update is pending
	excluded          map[types.NamespacedName]map[string]bool // hosts with an exclusion, in force or not, by DaemonSet
	terminating       map[manifest.Ref]bool                    // deleted objects that users see until their pods are gone
	deletedNamespaces map[string]time.Time                     // deleted namespaces that still had objects then, see deleteEmptiedNamespaces
	unreadable        map[string]error                         // stored objects that are not in effect, by key
	adopted           bool                                     // the containers that ran when the agent started have been adopted
	nextAdoption      time.Time                                // when the next attempt to adopt them may begin
	strays            map[types.UID][]runtime.ContainerStatus  // containers that ran then without a pod record, until their DaemonSet claims them

	roster        map[string]daemonset.Entry // shared with the planner: replaced by a new map, never modified
	rosterNames   []string                   // sorted; also shared
	rosterVersion uint64                     // its version
	initialEntry  uint64                     // this host's entry in the roster when the agent started; 0 is none
	lastBump      time.Time                  // when a rolling update last raised that entry

	founding        founding
	knownLevel      uint               // the highest fleet level that this agent knows
	level           uint               // the fleet level
	outdatedReason  string             // why this agent plans nothing; "" when it knows the fleet level
	levelReached    state.LevelReached // the level that all hosts know, while the fleet is still below it
	nextLevelCheck  time.Time          // when to check whether the fleet level can rise
	lost            lostWrites
	nextPrune       time.Time // when to delete replaced versions of objects that are no longer needed
	lastUnreachable time.Time // when a host of the fleet was last found not alive
	// overwrites are the reports of lost writes that could not be placed.
	overwrites *overwritten.Reports

	leaving           bool                            // `picket leave` was called
	removedReason     string                          // why this host is not in the fleet, "" when it is
	nextReport        time.Time                       // when to compare the stored Report of this host with the current one; zero is never
	reportErr         error                           // why the current Report is not saved
	signedAs          *pki.Identity                   // the identity that this host's objects were last signed with
	nextOwnResign     time.Time                       // when to sign those anew that it signed with another one; zero is never
	nextOrphanCheck   time.Time                       // when to check for orphans, which a door signs anew
	nextMemberRefresh time.Time                       // when to read the list of members again; zero is never
	refreshPace       pace                            // it has all hosts
	nameConflicts     map[string]corev1.NodeCondition // conditions of names that two hosts use, by name

	missingSince map[string]time.Time // since when manifest files wait for the contents of objects, see isContentLost
	needsStale   bool                 // the DaemonSets, pods or labels here have changed, see updateNeeds
	nextDrop     time.Time            // when to delete contents that this host no longer needs; zero is never

	needsEncryption bool   // contents may be readable on the disk, or encrypted with a former key, see encryptContents
	lockedMessage   string // which contents cannot be decrypted, see checkLocked
	lockedStale     bool   // some of them may have come from other hosts

	owner            owner         // the fleet and the authorities that the state file belongs to
	savedOwner       owner         // owner, as it is on disk
	ownerIdentity    *pki.Identity // the identity that owner was last compared with
	oldStates        []*archivedState
	oldStatesOf      *pki.Identity // the identity that oldStates were read with
	nextArchiveCheck time.Time     // when to check oldStates again

	leases leaseDoors
}

// objectRouter passes stored objects to the owners that they concern. The loop implements it. All calls are synchronous.
type objectRouter interface {
	// BeforePut is called before objects of users are written. After an error none is written.
	BeforePut() error
	// BeforeCommit returns the writes with those that belong in the same transaction.
	BeforeCommit([]cluster.Write) []cluster.Write
	// Apply applies one stored object.
	Apply(cluster.Object) error
	// ApplyAll applies stored objects, and reports those that cannot be read.
	ApplyAll([]cluster.Object)
	// Refresh applies the objects that other hosts have written.
	Refresh()
}

// hostListener is notified of changes of hosts. The loop implements it. All calls are synchronous.
type hostListener interface {
	// PlacementChanged is called when the labels or taints of this host have changed.
	PlacementChanged()
	// MembersChanged is called after the list of members was read.
	MembersChanged()
	// HostChanged is called when the Report of another host has changed or, with moved, its membership.
	HostChanged(n *nodes.Node, moved bool)
	// HostsPublished is called when HostChanged was called for all pending changes.
	HostsPublished()
}

// PlacementChanged implements hostListener.
func (l *loop) PlacementChanged() {
	l.invalidateNeeds()
	l.planAll()
}

// MembersChanged implements hostListener.
func (l *loop) MembersChanged() {
	l.electKeeper()
	l.resignSoon()
}

// HostChanged implements hostListener.
func (l *loop) HostChanged(n *nodes.Node, moved bool) {
	if l.publishHost(n); moved {
		l.reclassifyHost(n.Name)
	}
}

// HostsPublished implements hostListener.
func (l *loop) HostsPublished() { l.checkPinningSupport() }

// newLoop reads the state file and the pods' records. It starts nothing.
func newLoop(cfg Config, log *slog.Logger, db *bbolt.DB, rt containerRuntime, f *fleet) (*loop, error) {
	l := &loop{imports: make(chan struct{}, 1), unreadable: map[string]error{}}
	// BEGIN
	l.log, l.fleet, l.store, l.runtime, l.now, l.knownLevel = log, f, f.store, rt, time.Now, cfg.knownLevel()
	l.requests, l.stopped, l.objects = make(chan func()), make(chan struct{}), l
	var err error
	if l.state, err = state.Open(db, l.now()); err != nil {
		return nil, err
	}
	report, err := cfg.hostReport(f.identity(), l.state.Born)
	if err != nil {
		return nil, err
	}
	thresholds, err := nodes.ParseThresholds(cfg.Node.PressureThresholds)
	if err != nil {
		return nil, fmt.Errorf("node.pressureThresholds: %w", err)
	}
	l.node = &nodes.Node{Name: cfg.Node.Name, Guarded: f.isProtected(), Report: report}
	l.cache = api.NewCache(l.state.Versions.Next)
	l.events = events.NewRecorder(l.cache, l.node.Name, l.now)
	l.pods = pods.New(cfg.podConfig(l), l.cache)
	l.initSpecs(l.addCondition)
	l.initHosts(l.objects.(hostListener), l.pods.Untold, thresholds)
	l.initProgress()
	l.initLocalpods(l.pods)
	l.initSecrets()
	l.initRegistry()
	l.initConflicts()
	l.initTags()
	l.initLevels()
	l.initRollout()
	l.initLeases()
	if err := l.initArchive(); err != nil {
		return nil, err
	}
	// END
	l.pods.Config.Tags = l.digests
	l.pods.Config.ExpiringLogs = pod.OpenExpiringLogs(l.pods.Config, cfg.expiringLogsFile(), l.now())
	for _, err := range slices.Concat(l.store.Damaged(), l.pods.Load(l.now()), []error{checkFormat(db)}) {
		switch newer := (*state.NewerError)(nil); {
		case errors.As(err, &newer):
			l.warn("NewerFormat", err)
		case err != nil:
			l.warn("StateDamaged", err)
		}
	}
	f.grants = grants{l.cache, f}.mayRead
	l.readRoster()
	l.loadObjects()
	l.reportStateKeys()
	l.loadConflicts()
	l.saveReport()
	l.resignAfter(resignEvery)
	l.startedAt = l.now()
	return l, nil
}

// hostReport returns what this host reports about itself when the agent starts. created is when its state file was created.
func (c Config) hostReport(id *pki.Identity, created time.Time) (nodes.Report, error) {
	taints, err := nodes.ParseTaints(c.Node.Taints)
	if err != nil {
		return nodes.Report{}, fmt.Errorf("node.taints: %w", err)
	}
	info := hostinfo.System()
	info.KubeletVersion = c.Version
	return nodes.Report{
		Created: metav1.NewTime(created), ConfigFile: c.File, Labels: c.Node.Labels, Taints: taints,
		Addresses: nodes.Addresses(c.apiAddress(), c.Node.Name), Capacity: hostinfo.Capacity(c.DataDir), Info: info,
		Problems: map[corev1.NodeConditionType]nodes.Problem{}, MetricsPort: c.metricsPort(), Level: c.knownLevel(),
		GossipKeys: c.gossipKeys(), Certificates: c.certificates(id),
	}, nil
}

// podConfig returns what the workers of this host's pods share.
func (c Config) podConfig(l *loop) *pod.Config {
	host := pod.Host{NodeName: l.node.Name, Hostname: hostinfo.Hostname(), IPs: []string{c.hostIP()}, Allocatable: l.node.Report.Capacity}
	return &pod.Config{
		Runtime: l.runtime, Objects: configReader{l.cache}, Host: func() pod.Host { return host }, Dir: c.podsDir(), SeccompDir: c.seccompDir(),
		PodLogs: c.Runtime.PodLogs, ContainerLogs: c.Runtime.ContainerLogs, Log: l.log, Checks: pod.NewChecks(),
		FlushLog:         l.runtime.FlushLog,
		OnlyFromRegistry: func(p *corev1.Pod) bool { return onlyFromRegistry(l.cache, p) },
		OnEvent: func(p *corev1.Pod, eventType, reason, message string) {
			if eventType == corev1.EventTypeWarning {
				l.log.Warn(message, "reason", reason, "pod", p.Namespace+"/"+p.Name)
			}
			l.events.Record(events.ReferenceTo("v1", "Pod", p), eventType, reason, message)
		},
	}
}

func (l *loop) initSpecs(completeStatus func(ds *appsv1.DaemonSet, revision string)) {
	l.entries, l.completeStatus = map[types.NamespacedName]*entry{}, completeStatus
}

func (l *loop) initHosts(listener hostListener, extraPods func() []*corev1.Pod, thresholds nodes.Thresholds) {
	l.listener, l.extraPods, l.shortages.Thresholds = listener, extraPods, thresholds
	l.nodes, l.members = map[string]*nodes.Node{l.node.Name: l.node}, map[string]member{}
	l.pendingChanges, l.everAlive = map[string]*pendingChange{}, map[string]bool{}
	l.status, l.diskPressureBegan = nodes.NewStatus(l.now()), make(chan struct{}, 1)
}

func (l *loop) initLocalpods(set *pods.Set) {
	l.pods, l.podNumber, l.strays = set, l.state.Pods.Next, map[types.UID][]runtime.ContainerStatus{}
}

func (l *loop) initProgress() {
	l.otherPods = others.New(l.cache, l.fleet.statuses, l.log)
	l.hostNumbers, l.excluded = map[string]int{}, map[types.NamespacedName]map[string]bool{}
}

func (l *loop) initSecrets() {
	l.missingSince, l.needsEncryption = map[string]time.Time{}, true
}

func (l *loop) initRegistry() {
	l.terminating, l.deletedNamespaces = map[manifest.Ref]bool{}, map[string]time.Time{}
}

func (l *loop) initConflicts() {
	l.lost = lostWrites{}
}

// loadConflicts reads the lost writes and their reports when the agent starts.
func (l *loop) loadConflicts() {
	l.findLost()
	var err error
	if l.overwrites, err = overwritten.Open(l.fleet.db, l.store, l.reportOverwritten, l.now()); err != nil {
		l.warn("StateDamaged", err)
	}
	l.setProblem(conditionOverwritten, "Overwritten", l.overwrites.Message())
	l.lastUnreachable, l.nextPrune = l.now(), l.now().Add(pruneAfter)
}

func (l *loop) initTags() {
	l.digests = newDigestCache(l)
}

func (l *loop) initLevels() {
	l.founding.loop, l.levelReached, l.nextLevelCheck = l, l.state.Reached(), l.now().Add(levelEvery)
}

func (l *loop) initRollout() {
	l.observePlan = func(time.Duration) {}
	if s, ok := l.fleet.roster.Standing(l.node.Name); ok {
		l.initialEntry = s.Entry
	}
}

func (l *loop) initLeases() {
	l.keeper.now = func() time.Time { return l.now() }
}

func (l *loop) initArchive() (err error) {
	l.owner, err = readOwner(l.fleet.db)
	l.savedOwner, l.ownerIdentity, l.nextArchiveCheck = l.owner, l.fleet.identity(), l.now()
	return err
}

// adoptNow ends the pause between two attempts to adopt the running containers.
func (l *loop) adoptNow() { l.nextAdoption = time.Time{} }

// warn reports a problem of this host in the log and as an event of its Node. It is safe for concurrent use.
func (l *loop) warn(reason string, err error) {
	l.log.Warn("trouble", "reason", reason, "error", err)
	l.events.Record(l.node.Reference(), corev1.EventTypeWarning, reason, err.Error())
}

// reportFailure is trouble for an operation that is retried. It logs an error, so the failure becomes a condition if it recurs (health.Failures).
func (l *loop) reportFailure(reason string, err error) {
	l.log.Error("operation failed", "reason", reason, "error", err)
	l.events.Record(l.node.Reference(), corev1.EventTypeWarning, reason, err.Error())
}

// run is the loop. It handles one event at a time and calls turn after each, until ctx ends.
func (l *loop) run(ctx context.Context) {
	defer close(l.stopped)
	news := l.runtime.Subscribe(ctx)
	l.reportContainerd(false) // until containerd has answered
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			l.pods.Abandon()
			return
		case call := <-l.requests:
			call()
			goruntime.Gosched() // who asked answers its client before the loop acts
		case e, ok := <-news:
			if !ok {
				news = nil
				continue
			}
			l.handleRuntimeEvent(ctx, e)
		case <-l.pods.Reported():
			for _, name := range l.pods.TakeReports(l.now()) {
				l.entryOf(name).dirty = true
			}
			l.invalidateNeeds()
		case <-l.store.News():
			l.Refresh()
		case <-l.fleet.statuses.News():
			l.statusesChanged()
		case <-l.fleet.changes():
			l.gossipChanged()
		case <-timer.C:
		}
		timer.Reset(l.runRound(ctx))
		l.lastRound.Store(int64(l.now().Sub(l.startedAt)))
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
	case l.requests <- call:
	case <-l.stopped:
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

// handleRuntimeEvent handles an event from containerd. The loop and all workers learn whether containerd is connected. An event about a container
// goes to its pod's worker.
func (l *loop) handleRuntimeEvent(ctx context.Context, e runtime.Event) {
	switch e.Kind {
	case runtime.EventConnected:
		l.adoptNow()
		l.setConnected(ctx, true) // the next turn adopts the running containers, unless that has been done
		l.pods.Broadcast(e)
	case runtime.EventDisconnected:
		l.setConnected(ctx, false)
		l.pods.Broadcast(e)
	default:
		l.pods.Deliver(e)
	}
}

// ensureAdopted adopts the running containers. It retries until it has succeeded once, with a pause of one tick between attempts:
// containerd may accept the call and never answer, and the loop has other work to do.
func (l *loop) ensureAdopted(ctx context.Context) {
	if !l.containerdUp.Load() || l.adopted || l.now().Before(l.nextAdoption) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	l.adopted = l.adoptContainers(ctx)
	l.nextAdoption = l.now().Add(tick)
}

func (l *loop) setConnected(ctx context.Context, up bool) {
	if up {
		ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
		defer cancel()
		if v, err := l.runtime.Version(ctx); err == nil {
			l.node.Report.Info.ContainerRuntimeVersion = containerdName(v)
			l.saveReport()
		}
		signal(l.imports)
	}
	if l.containerdUp.Swap(up) != up {
		l.log.Info("containerd", "connected", up, "version", l.node.Report.Info.ContainerRuntimeVersion)
	}
	l.reportContainerd(up)
}

// signal signals a channel with a buffer of one. It does nothing when a signal is already pending.
func signal(bell chan struct{}) {
	select {
	case bell <- struct{}{}:
	default:
	}
}
