//go:build realhost

package dashboard_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// simulated is a fleet without hosts behind a real API. What hosts would tell of their pods is kept here; sums and reasons come from the
// planner's own functions.
type simulated struct {
	*apitest.Host
	mu    sync.Mutex
	nodes map[string]*corev1.Node
	names []string
	sets  map[string]*simulatedSet
}

type simulatedSet struct {
	judgment daemonset.Judgment
	object   *appsv1.DaemonSet
	history  []*appsv1.ControllerRevision
	course   daemonset.WaveProgress
	told     []daemonset.Status // in the order of simulated.names
	failure  *failure.Failure   // of an update that was rolled back
	away     daemonset.HostsAway
}

// simulate serves a fleet whose hosts are in zones of equal size and all run the daemon sets.
func simulate(t testing.TB, hosts, zones int, sets []string, configure ...func(*api.Options)) *simulated {
	t.Helper()
	s := &simulated{Host: apitest.Start(t, configure...), nodes: map[string]*corev1.Node{}, sets: map[string]*simulatedSet{}}
	s.Cache.Set(apitest.Namespaces, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}})
	s.Backend.OnWhy = s.why
	for i := range hosts {
		name := fmt.Sprintf("host-%04d", i+1)
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{
			corev1.LabelHostname: name, corev1.LabelTopologyZone: string(rune('a' + i*zones/hosts)), "rack": fmt.Sprintf("r%02d", i*zones*10/hosts+1), "kubernetes.io/os": "linux",
		}}}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "PicketReady", Message: "picketd and containerd are running"}}
		s.names, s.nodes[name] = append(s.names, name), n
		s.Cache.Set(apitest.Nodes, n.DeepCopy())
	}
	for _, name := range sets {
		ds := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(uuid.NewString()), Generation: 1}}
		ds.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}
		ds.Spec.Template.Labels = map[string]string{"app": name}
		ds.Spec.Template.Spec.Containers = []corev1.Container{{Name: name, Image: name + ":1"}}
		manifest.Default(ds)
		set := &simulatedSet{object: ds, history: daemonset.NextHistory(nil, ds, nil)}
		for _, host := range s.names {
			set.told = append(set.told, daemonset.Status{
				Node: host, Generation: 1, Placed: true, HasPod: true, Ready: true, Available: true, Updated: true, Phase: corev1.PodRunning,
				Revision: daemonset.RevisionHash(set.history[0]), PodUID: types.UID(uuid.NewString()), Since: time.Now().Add(-time.Hour),
			})
		}
		for _, r := range set.history {
			s.Cache.Set(apitest.ControllerRevisions, r.DeepCopy())
		}
		s.sets[name] = set
		s.tell(name)
	}
	return s
}

// tell publishes a daemon set with what its hosts have told.
func (s *simulated) tell(name string) {
	set := s.sets[name]
	ds := set.object.DeepCopy()
	var tally daemonset.Tally
	ds.Status, tally = daemonset.Sum(ds, set.told, daemonset.Rest{Course: set.course})
	tally.Away = set.away
	set.object = ds
	set.judgment = daemonset.Judge(daemonset.Case{DaemonSet: ds, Tally: tally, Generation: ds.Generation})

	shown := ds.DeepCopy()
	shown.Status = set.judgment.Status(daemonset.Display{History: set.history, Failure: set.failure})
	if set.failure != nil { // as an agent publishes it
		shown.Status.Conditions = append(shown.Status.Conditions, appsv1.DaemonSetCondition{
			Type: failure.ConditionFailed, Status: corev1.ConditionTrue, Reason: reasons.RolledBack, Message: set.failure.String(),
		})
	}
	s.Cache.Set(apitest.DaemonSets, shown)
}

// change changes what hosts, by their numbers from 0, tell of their pods.
func (s *simulated) change(name string, change func(*daemonset.Status), hosts ...int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range hosts {
		change(&s.sets[name].told[i])
	}
	s.tell(name)
}

func (s *simulated) why(name types.NamespacedName) (*whyinfo.Why, error) {
	s.mu.Lock()
	set := s.sets[name.Name]
	if set == nil {
		s.mu.Unlock()
		return nil, apierrors.NewNotFound(apitest.DaemonSets, name.Name)
	}
	judgment, told := set.judgment, append([]daemonset.Status(nil), set.told...)
	s.mu.Unlock()
	why := daemonset.NewWhy(judgment, set.history, told, s.nodes, set.course)
	why.Failure = set.failure
	return why, nil
}

// update gives a daemon set a new template, of which no host has told yet that it runs it. stage is how far the update has come through its
// waves.
func (s *simulated) update(t testing.TB, name, waves string, stage uint) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	set := s.sets[name]
	ds := set.object.DeepCopy()
	ds.Generation++
	ds.Annotations = map[string]string{protect.Waves: waves}
	ds.Spec.Template.Spec.Containers[0].Image = name + ":2"
	set.object, set.history = ds, daemonset.NextHistory(set.history, ds, nil)
	set.course.Waves = daemonset.WavesOf(ds)
	set.course.Stage = daemonset.Stage{Waves: uint(len(set.course.Waves)), Number: stage}
	for i := range set.told {
		told := &set.told[i]
		told.Generation, told.Updated, told.Code = ds.Generation, false, daemonset.CodeWave
		told.Detail = fmt.Sprintf("%d/%d", daemonset.WaveOf(set.course.Waves, s.nodes[told.Node].Labels), len(set.course.Waves))
	}
	for _, r := range set.history {
		s.Cache.Set(apitest.ControllerRevisions, r.DeepCopy())
	}
	s.tell(name)
}

// stage moves an update on through its waves.
func (s *simulated) stage(name string, number uint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sets[name].course.Stage.Number = number
	s.tell(name)
}

// updated makes a pod one of the current revision.
func (s *simulated) updated(name string) func(*daemonset.Status) {
	current := daemonset.RevisionHash(s.sets[name].history[len(s.sets[name].history)-1])
	return func(told *daemonset.Status) {
		told.Revision, told.Updated, told.Code, told.Detail = current, true, 0, ""
	}
}

// soaking makes a pod one of the current revision, whose wave lasts until a time.
func (s *simulated) soaking(name string, until time.Time) func(*daemonset.Status) {
	updated := s.updated(name)
	return func(told *daemonset.Status) {
		updated(told)
		told.Code, told.Detail = daemonset.CodeSoaking, until.UTC().Format(time.RFC3339)
	}
}

// rollBack makes the update of a daemon set fail on the first host. All hosts then run the first revision again.
func (s *simulated) rollBack(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	set := s.sets[name]
	failed, ds := set.history[1], set.object.DeepCopy()
	set.failure = &failure.Failure{Revision: failed.Revision, Host: s.names[0], Cause: failure.Cause{Reason: failure.Exited, Pod: name + "-gone", Container: name}}
	set.failure.SetExit(78)
	ds.Generation++
	ds.Annotations[revisionmeta.AnnotationFailed] = daemonset.RevisionHash(failed)
	ds.Spec.Template.Spec.Containers[0].Image = name + ":1"
	set.object, set.history = ds, daemonset.NextHistory(set.history, ds, nil)
	set.course.Stage = daemonset.Stage{}
	metav1.SetMetaDataAnnotation(&set.history[1].ObjectMeta, revisionmeta.AnnotationFirstNumber, "1")
	for i := range set.told {
		s.updated(name)(&set.told[i])
		set.told[i].Generation = ds.Generation
	}
	for _, r := range set.history {
		s.Cache.Set(apitest.ControllerRevisions, r.DeepCopy())
	}
	s.tell(name)
}

// withFailureLog makes the first host the one that responds, and gives it the log of a failed pod.
func withFailureLog(log string) func(*api.Options) {
	return func(o *api.Options) {
		o.NodeName = "host-0001"
		o.FailureLog = func(context.Context, types.NamespacedName, int64) (string, error) { return log, nil }
	}
}

// crash makes a pod crash.
func crash(told *daemonset.Status) {
	told.Ready, told.Available, told.Code, told.Restarts, told.Since = false, false, daemonset.CodeCrashLoopBackOff, 7, time.Now().Add(-time.Minute)
}
