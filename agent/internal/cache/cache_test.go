package cache

import (
	"fmt"
	"maps"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"weak"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"pgregory.net/rapid"

	"github.com/picketd/picket/internal/testkit/simtest"
)

var configMaps = schema.GroupResource{Resource: "configmaps"}

var kinds = map[schema.GroupResource]schema.GroupVersionKind{configMaps: corev1.SchemeGroupVersion.WithKind("ConfigMap")}

// counter gives the resourceVersions of one agent.
func counter(agent uint64) func() uint64 {
	v := agent << CountBits
	return func() uint64 { v++; return v }
}

func configMap(namespace, name, value string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, Data: map[string]string{"v": value}}
}

func TestCacheSetAndDelete(t *testing.T) {
	c := New(counter(7), kinds)
	first := c.Set(configMaps, configMap("default", "a", "1"))
	if first.GetResourceVersion() != fmt.Sprint(7<<CountBits+2) {
		t.Errorf("the first object has version %s", first.GetResourceVersion())
	}
	if gvk := first.GetObjectKind().GroupVersionKind(); gvk.Kind != "ConfigMap" || gvk.Version != "v1" {
		t.Errorf("the object says it is a %v", gvk)
	}
	if same := c.Set(configMaps, configMap("default", "a", "1")); same != first {
		t.Error("an equal object replaced the old one")
	}
	second := c.Set(configMaps, configMap("default", "a", "2"))
	if second == first || second.GetResourceVersion() == first.GetResourceVersion() {
		t.Error("a changed object was not taken")
	}
	if got := first.(*corev1.ConfigMap).Data["v"]; got != "1" {
		t.Errorf("the old object was changed to %q", got)
	}
	last := c.Delete(configMaps, "default", "a")
	if last.GetResourceVersion() <= second.GetResourceVersion() || second.GetResourceVersion() == last.GetResourceVersion() {
		t.Errorf("the deletion has version %s after %s", last.GetResourceVersion(), second.GetResourceVersion())
	}
	if _, ok := c.Get(configMaps, "default", "a"); ok {
		t.Error("the deleted object is still there")
	}
	if c.Delete(configMaps, "default", "a") != nil {
		t.Error("a missing object was deleted")
	}
}

func TestCacheList(t *testing.T) {
	c := New(counter(1), kinds)
	for _, name := range []string{"b/x", "a/y", "a/x"} {
		ns, n, _ := strings.Cut(name, "/")
		cm := configMap(ns, n, "")
		cm.Labels = map[string]string{"n": n}
		c.Set(configMaps, cm)
	}
	names := func(objects []Object) (out []string) {
		for _, o := range objects {
			out = append(out, o.GetNamespace()+"/"+o.GetName())
		}
		return out
	}
	tests := []struct {
		namespace, label, field string
		want                    []string
	}{
		{"", "", "", []string{"a/x", "a/y", "b/x"}},
		{"a", "", "", []string{"a/x", "a/y"}},
		{"", "n=x", "", []string{"a/x", "b/x"}},
		{"", "n!=x", "metadata.namespace=a", []string{"a/y"}},
		{"", "", "metadata.name!=x", []string{"a/y"}},
		{"", "", "metadata.name=x,metadata.namespace=b", []string{"b/x"}},
	}
	for _, tt := range tests {
		label, _ := labels.Parse(tt.label)
		got := names(c.List(configMaps, tt.namespace, label, fields.ParseSelectorOrDie(tt.field)))
		if !slices.Equal(got, tt.want) {
			t.Errorf("%+v: %v", tt, got)
		}
	}
}

// The history keeps every change for a while, and the newest ones for longer, within its bounds; a reader from before it is told to start
// over.
func TestHistoryIsBounded(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := New(counter(1), kinds)
		start := c.CurrentVersion()
		for i := range 3 * maxChanges {
			c.Set(configMaps, configMap("", "a", fmt.Sprint("v", i)))
		}
		time.Sleep(minHistoryAge)
		if n := changesOf(t, c, start); n != 3*maxChanges {
			t.Errorf("of %d changes %d are kept for a while", 3*maxChanges, n)
		}
		time.Sleep(time.Second)
		c.Set(configMaps, configMap("", "a", "new"))
		if _, _, _, err := c.ChangesSince(configMaps, start); !apierrors.IsResourceExpired(err) {
			t.Errorf("a reader from before the history got %v", err)
		}
		if n := changesOf(t, c, c.stores[configMaps].history.floor); n != maxChanges {
			t.Errorf("the whole history: %d changes", n)
		}
	})
}

// Without news the history ends, too. A client that has seen all of it goes on.
func TestHistoryExpires(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := New(counter(1), kinds)
		start := c.CurrentVersion()
		replaced := weak.Make(c.Set(configMaps, configMap("", "a", "1")).(*corev1.ConfigMap))
		c.Set(configMaps, configMap("", "a", "2"))
		seen := c.CurrentVersion()
		time.Sleep(maxHistoryAge)
		c.Expire()
		if n := changesOf(t, c, start); n != 2 {
			t.Errorf("%d changes are kept", n)
		}
		time.Sleep(time.Second)
		c.Expire()
		if goruntime.GC(); replaced.Value() != nil {
			t.Error("the replaced object is still in memory")
		}
		if _, _, _, err := c.ChangesSince(configMaps, seen-1); !apierrors.IsResourceExpired(err) {
			t.Errorf("a client that has missed a change got %v", err)
		}
		c.Set(configMaps, configMap("", "a", "3"))
		if n := changesOf(t, c, seen); n != 1 {
			t.Errorf("a client that has missed nothing got %d changes", n)
		}
	})
}

// A minute after a burst, the history keeps only its newest changes. Many current objects allow it more.
func TestHistoryShrinksAfterABurst(t *testing.T) {
	for _, tt := range []struct{ objects, kept int }{{1, 3}, {40, 10}} {
		simtest.Run(t, func(t *testing.T) {
			c := New(counter(1), kinds)
			set := func(name, value int) {
				c.Set(configMaps, configMap("", fmt.Sprintf("c%02d", name), fmt.Sprintf("%0*d", settledHistoryBytes/4, value)))
			}
			for name := range tt.objects {
				set(name, 0)
			}
			start := c.CurrentVersion()
			for value := range 30 {
				set(0, value+1)
			}
			time.Sleep(burstAge)
			c.Expire()
			if n := changesOf(t, c, start); n != 30 {
				t.Errorf("with %d objects, %d changes of the burst are kept at first", tt.objects, n)
			}
			time.Sleep(time.Second)
			c.Expire()
			if n := changesOf(t, c, c.stores[configMaps].history.floor); n != tt.kept {
				t.Errorf("with %d objects, %d changes are kept later, want %d", tt.objects, n, tt.kept)
			}
			if _, _, _, err := c.ChangesSince(configMaps, start); !apierrors.IsResourceExpired(err) {
				t.Errorf("a client that has missed the burst got %v", err)
			}
		})
	}
}

func TestHistoryKeepsASpecOnce(t *testing.T) {
	c := New(counter(1), kinds)
	set := func(image string, phase corev1.PodPhase) *corev1.Pod {
		return c.Set(schema.GroupResource{Resource: "pods"}, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "a", Labels: map[string]string{"image": image}},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Image: image}}}, Status: corev1.PodStatus{Phase: phase},
		}).(*corev1.Pod)
	}
	pending, running, other := set("v1", corev1.PodPending), set("v1", corev1.PodRunning), set("v2", corev1.PodRunning)
	if &pending.Spec.Containers[0] != &running.Spec.Containers[0] {
		t.Error("a new status has a spec of its own")
	}
	if pending.ResourceVersion == running.ResourceVersion || running.Status.Phase != corev1.PodRunning || other.Spec.Containers[0].Image != "v2" || other.Labels["image"] != "v2" {
		t.Errorf("a change is lost:\n%v\n%v\n%v", pending, running, other)
	}
}

// changesOf reads all changes after a version.
func changesOf(t *testing.T, c *Cache, version uint64) (n int) {
	t.Helper()
	for version != c.CurrentVersion() {
		changes, upTo, _, err := c.ChangesSince(configMaps, version)
		if err != nil {
			t.Fatal(err)
		}
		version, n = upTo, n+len(changes)
	}
	return n
}

// The states that were weigh no more than the bound, or than the ones that are.
func TestHistoryIsLight(t *testing.T) {
	c := New(counter(1), kinds)
	big := strings.Repeat("x", maxHistoryBytes/4)
	for i := range 9 {
		c.Set(configMaps, configMap("", "a", big+fmt.Sprint(i)))
	}
	h := &c.stores[configMaps].history
	if len(h.changes) != 3 || h.bytes > maxHistoryBytes {
		t.Errorf("the history holds %d changes of %d bytes", len(h.changes), h.bytes)
	}
	for round := range 3 {
		for i := range 9 {
			c.Set(configMaps, configMap("", fmt.Sprint("b", i), big+fmt.Sprint(round)))
		}
	}
	if now := c.stores[configMaps].bytes; len(h.changes) != 9 || h.bytes > now || now > 11*maxHistoryBytes/4 {
		t.Errorf("the history holds %d changes of %d bytes, beside objects of %d", len(h.changes), h.bytes, now)
	}
	c.Set(configMaps, configMap("", "a", strings.Repeat("x", 20*maxHistoryBytes)))
	c.Delete(configMaps, "", "a")
	if len(h.changes) != 1 {
		t.Errorf("of changes that are too large the newest is kept, not %d", len(h.changes))
	}
}

func TestForeignVersions(t *testing.T) {
	c := New(counter(2), kinds)
	for _, version := range []uint64{5, 1<<CountBits + 1, 3<<CountBits + 1, 2 << 48} {
		if _, _, _, err := c.ChangesSince(configMaps, version); !apierrors.IsResourceExpired(err) {
			t.Errorf("version %d of another agent: %v", version, err)
		}
		if _, err := c.SnapshotAt(configMaps, version); !apierrors.IsResourceExpired(err) {
			t.Errorf("version %d of another agent: %v", version, err)
		}
	}
}

// At every version that the history reaches, the past can be listed, and the changes from there lead to the present.
func TestSnapshotAt(t *testing.T) {
	simtest.Check(t, func(rt *rapid.T) {
		c := New(counter(1), kinds)
		type state = map[string]string
		then := map[uint64]state{c.CurrentVersion(): {}}
		now := state{}
		for range rapid.IntRange(1, 60).Draw(rt, "steps") {
			name := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(rt, "name")
			if rapid.Bool().Draw(rt, "set") {
				now[name] = rapid.SampledFrom([]string{"1", "2"}).Draw(rt, "value")
				if made := configMap("", name, now[name]); rapid.Bool().Draw(rt, "recipe") {
					c.SetRecipe(configMaps, recipe{made})
				} else {
					c.Set(configMaps, made)
				}
			} else {
				delete(now, name)
				c.Delete(configMaps, "", name)
			}
			copied := state{}
			maps.Copy(copied, now)
			then[c.CurrentVersion()] = copied
		}
		for version, want := range then {
			past, err := c.SnapshotAt(configMaps, version)
			if err != nil {
				rt.Fatal(err)
			}
			got := state{}
			for _, o := range ObjectsOf(past.SelectEntries(Selection{})) {
				got[o.GetName()] = o.(*corev1.ConfigMap).Data["v"]
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				rt.Fatalf("at %d: %v, want %v", version, got, want)
			}
			changes, _, _, err := c.ChangesSince(configMaps, version)
			if err != nil {
				rt.Fatal(err)
			}
			for _, ch := range changes {
				if ch.Kind == watch.Deleted {
					delete(got, ch.Current.GetName())
				} else {
					got[ch.Current.GetName()] = ch.Current.Object().(*corev1.ConfigMap).Data["v"]
				}
			}
			if fmt.Sprint(got) != fmt.Sprint(now) {
				rt.Fatalf("from %d: %v, want %v", version, got, now)
			}
		}
	})
}
