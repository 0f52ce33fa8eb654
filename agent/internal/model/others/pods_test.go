package others

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/testkit/simtest"
)

// shown returns the pods that a list shows, by host and DaemonSet.
func shown(cache *cache.Cache, label, field string) map[string]*corev1.Pod {
	all := map[string]*corev1.Pod{}
	selector, _ := labels.Parse(label)
	for _, o := range cache.List(pods.Resource, "", selector, fields.ParseSelectorOrDie(field)) {
		p := o.(*corev1.Pod)
		all[p.Spec.NodeName+" "+p.Labels["app"]] = p
	}
	return all
}

// Pods are in the cache only while somebody asks: first those of one host, then all, and none after a while.
func TestPodsAreThereWhileSomebodyAsks(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		cache := api.NewCache(apitest.Versions(1))
		f := newFleet(t, cache, 10, 3)
		held := func(want int) {
			t.Helper()
			if n := cache.Len(pods.Resource); n != want {
				t.Errorf("the cache holds %d pods, want %d", n, want)
			}
		}
		held(0)
		name := daemonset.PodName("agent-01", f.uid("host-0007", "agent-01"))
		one, found := cache.Get(pods.Resource, "default", name)
		if !found || one.(*corev1.Pod).Spec.NodeName != "host-0007" {
			t.Fatalf("pod %s is not found: %v", name, one)
		}
		held(3)
		if _, found := cache.Get(pods.Resource, "default", "agent-01-00000"); found {
			t.Error("a pod is found that is not there")
		}
		all := shown(cache, "", "")
		if len(all) != 30 || all["host-0007 agent-01"].ResourceVersion != one.GetResourceVersion() {
			t.Errorf("%d pods, and the one has version %s instead of %s", len(all), all["host-0007 agent-01"].ResourceVersion, one.GetResourceVersion())
		}
		time.Sleep(idleTimeout - time.Second)
		cache.List(pods.Resource, "", nil, nil)
		time.Sleep(idleTimeout - time.Second)
		held(30)
		time.Sleep(idleTimeout + time.Second)
		held(0)
		f.report("host-0003", f.daemonSets[0], func(s *daemonset.Status) { s.Restarts = 7 })
		held(0)
		if again := shown(cache, "", ""); len(again) != 30 || again["host-0003 agent-00"].Status.ContainerStatuses[0].RestartCount != 7 {
			t.Errorf("%d pods come back: %v", len(again), again["host-0003 agent-00"])
		}
	})
}

// The first host of a fleet is asked for pods before there are others. It keeps nothing of those that come later.
func TestPodsOfAFleetThatGrows(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		cache := api.NewCache(apitest.Versions(1))
		f := newFleet(t, cache, 0, 2)
		cache.List(pods.Resource, "", nil, nil)
		time.Sleep(idleTimeout + time.Second)
		f.SetHost(&Host{Name: "host-0009"})
		f.report("host-0009", f.daemonSets[1], nil)
		if n := cache.Len(pods.Resource); n != 0 {
			t.Errorf("the cache holds %d pods that nobody asked for", n)
		}
	})
}

func TestSelectors(t *testing.T) {
	cache := api.NewCache(apitest.Versions(1))
	f := newFleet(t, cache, 10, 3)
	f.SetHost(&Host{Name: "host-0001", Reported: []*corev1.Pod{
		{ObjectMeta: metav1.ObjectMeta{UID: f.uid("host-0001", "agent-02"), Labels: map[string]string{"app": "agent-02", "mine": "1"}}},
	}})
	for _, c := range []struct {
		label, field string
		want         int
	}{
		{"app=agent-01", "", 10},
		{"app!=agent-01", "spec.nodeName=host-0004", 2},
		{"", "spec.nodeName!=host-0004", 27},
		{"", "status.phase=Pending", 0},
		{"mine=1", "", 1},
		{"!mine", "", 29},
	} {
		if got := len(shown(cache, c.label, c.field)); got != c.want {
			t.Errorf("%q %q: %d pods, want %d", c.label, c.field, got, c.want)
		}
	}
}

// A pod gets a new resourceVersion if, and only if, it shows something new.
func TestNewsOfAPod(t *testing.T) {
	cache := api.NewCache(apitest.Versions(1))
	f := newFleet(t, cache, 3, 3)
	before := shown(cache, "", "")
	news := func(what string, want ...string) {
		t.Helper()
		now, changed := shown(cache, "", ""), []string{}
		for host := range 3 {
			for set := range 3 {
				key := f.hosts[host] + " " + f.daemonSets[set].Name
				if was, is := before[key], now[key]; (was == nil) != (is == nil) || is != nil && was.ResourceVersion != is.ResourceVersion {
					changed = append(changed, key)
				}
			}
		}
		if strings.Join(changed, ",") != strings.Join(want, ",") {
			t.Errorf("%s: new are %v, want %v", what, changed, want)
		}
		before = now
	}
	news("nothing has happened")
	f.report("host-0001", f.daemonSets[1], func(s *daemonset.Status) {
		s.View[0], s.Tag[0], s.Generation, s.Updated, s.Code = 1, 1, 2, false, daemonset.CodeReplacing
	})
	news("a host acknowledges a version")
	f.report("host-0001", f.daemonSets[1], func(s *daemonset.Status) { s.Ready, s.Available, s.Code = false, false, daemonset.CodeCrashLoopBackOff })
	news("a container crashes", "host-0001 agent-01")
	f.report("host-0001", f.daemonSets[1], func(s *daemonset.Status) { s.PodUID = "6a7cb2a0-5d31-5a1f-9f3a-000000000000" })
	news("another pod", "host-0001 agent-01")
	f.report("host-0001", f.daemonSets[1], func(s *daemonset.Status) { s.HasPod = false })
	news("no pod", "host-0001 agent-01")
	f.SetHost(&Host{Name: "host-0002", Address: "10.1.0.2", Unreachable: "no word from it", Since: began})
	news("a host is lost", "host-0002 agent-00", "host-0002 agent-01", "host-0002 agent-02")
	f.SetHost(&Host{Name: "host-0002", Address: "10.1.0.2", Unreachable: "no word from it", Since: began})
	news("it stays lost")
	f.RemoveHost("host-0002")
	news("it is deleted", "host-0002 agent-00", "host-0002 agent-01", "host-0002 agent-02")
	changed := f.daemonSets[0].DeepCopy()
	changed.Spec.Template.Spec.Containers[0].Image = "registry.example/agent:2"
	history := daemonset.NextHistory(daemonset.NextHistory(nil, f.daemonSets[0], nil), changed, []string{f.revisions["agent-00"]})
	f.SetDaemonSet(changed, history)
	news("a new version that no host has yet")
	f.revisions["agent-00"] = daemonset.RevisionHash(history[1])
	f.report("host-0000", changed, nil)
	news("a host has it", "host-0000 agent-00")
	if image := before["host-0000 agent-00"].Spec.Containers[0].Image; image != "registry.example/agent:2" {
		t.Errorf("its image is %s", image)
	}
	f.SetHost(&Host{Name: "host-0009"})
	f.report("host-0009", f.daemonSets[1], nil)
	if shown(cache, "", "")["host-0009 agent-01"] == nil {
		t.Error("the pod of a new host is not shown")
	}
}

// Two hosts that had not met may have given their pods one name. When one of them goes, the other's next word shows its pod.
func TestTwoPodsOfOneName(t *testing.T) {
	cache := api.NewCache(apitest.Versions(1))
	f := newFleet(t, cache, 2, 1)
	shown(cache, "", "") // asks for all
	for _, host := range f.hosts {
		f.report(host, f.daemonSets[0], func(s *daemonset.Status) { s.PodUID = "6a7cb2a0-5d31-5a1f-9f3a-000000000000" })
	}
	if pods := shown(cache, "", ""); len(pods) != 1 || pods["host-0001 agent-00"] == nil {
		t.Fatalf("%d pods, not that of the last word", len(pods))
	}
	f.RemoveHost("host-0001")
	f.report("host-0000", f.daemonSets[0], func(s *daemonset.Status) {
		s.PodUID, s.View[0], s.Code = "6a7cb2a0-5d31-5a1f-9f3a-000000000000", 1, daemonset.CodeReplacing
	})
	if pods := shown(cache, "", ""); pods["host-0000 agent-00"] == nil {
		t.Error("the pod that is left is not shown")
	}
}
