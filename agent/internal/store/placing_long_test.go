package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/conflicts"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// patchConfig sets one key of the ConfigMap c as kubectl patch does: the last-applied annotation stays.
func (s *story) patchConfig(h *storyHost, author, key, value string) {
	s.t.Helper()
	current, _ := h.loop.Cache.Get(objects.ResourceConfigMaps, "default", "c")
	c := current.(*corev1.ConfigMap).DeepCopy()
	c.Data[key] = value
	_, err := h.loop.RouteWrite(cache.Write{Resource: objects.ResourceConfigMaps, Namespace: "default", Name: "c", Object: c, Author: author})
	s.must(err)
}

// config returns the data of the ConfigMap c, or nil if it is deleted.
func (s *story) config(h *storyHost) map[string]string {
	if current, ok := h.loop.Cache.Get(objects.ResourceConfigMaps, "default", "c"); ok {
		return current.(*corev1.ConfigMap).Data
	}
	return nil
}

// conditions returns the messages of the condition WriteOverwritten of all hosts.
func (s *story) conditions() (text string) {
	for _, h := range s.hosts {
		text += h.loop.Node.Report.Problems[condition.WriteOverwritten.Type].Message
	}
	return text
}

func (s *story) endAll() {
	for _, h := range s.hosts {
		h.end()
	}
}

// Ana and Bob change a ConfigMap on the two sides of a partition, from once to hundreds of times. The last change of each is in effect
// afterwards, or a condition and an event name both. A host that only missed changes reports nothing.
func TestLongPartitions(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	hs := newHistories(t)
	type partition struct {
		ana, bob int // numbers of changes
		deletes  bool
	}
	partitions := []partition{{0, 70, true}, {0, 70, false}, {1, 70, false}, {1, 300, false}, {40, 200, false}, {100, 200, false}, {200, 1, true}}
	for seed := range numberFrom("PICKET_PARTITIONS", 6) {
		random := rand.New(rand.NewPCG(seed, 3))
		partitions = append(partitions, partition{random.IntN(1 << random.IntN(9)), 1 + random.IntN(1<<random.IntN(9)), random.IntN(2) == 0})
	}
	for i, p := range partitions {
		t.Run(fmt.Sprintf("%+v", p), func(t *testing.T) {
			hs.t = t
			s := hs.newStory(uint64(i))
			defer s.endAll()
			one, two := s.hosts[0], s.hosts[1]
			for n := range p.ana {
				s.patchConfig(one, "ana", "a", fmt.Sprint(n+1))
			}
			if p.deletes {
				_, err := one.loop.RouteWrite(cache.Write{Resource: objects.ResourceConfigMaps, Namespace: "default", Name: "c", Author: "ana"})
				s.must(err)
			}
			for n := range p.bob {
				s.patchConfig(two, "bob", "b", fmt.Sprint(n+1))
			}
			s.settle()
			data, condition := s.config(one), s.conditions()
			merged := data["a"] == fmt.Sprint(p.ana) && data["b"] == fmt.Sprint(p.bob)
			if !p.deletes && (merged || min(p.ana, p.bob) <= 50) {
				if !merged || condition != "" {
					t.Errorf("both changes should be in effect without a report; the data is %v, the condition %q", data, condition)
				}
				return
			}
			var events []string
			for _, h := range s.hosts {
				events = append(events, eventsIn(h.loop)...)
			}
			for _, text := range []string{condition, strings.Join(events, "\n")} {
				for _, want := range []string{"configmap/default/c", "ana on host-01", "bob on host-02"} {
					if !strings.Contains(text, want) {
						t.Errorf("the data is %v, and %q is not in the report %q", data, want, text)
					}
				}
			}
		})
	}
}

// Applied manifests push the old content out of the object's history. The host that missed them has lost nothing.
func TestMissedChangesAreNotReported(t *testing.T) {
	s := newHistories(t).newStory(1)
	defer s.endAll()
	for n := range 100 {
		s.must(s.hosts[1].loop.Registry.PutObjects("bob", s.decoded(configOf("c", fmt.Sprint(n)))))
	}
	s.settle()
	if text := s.conditions(); text != "" {
		t.Error(text)
	}
}

// After changes by more processes than a version remembers, a write may be lost or not. Only the host that accepted it reports that.
func TestAWriteThatMayBeLost(t *testing.T) {
	s := newHistories(t).newStory(1)
	defer s.endAll()
	one, two, three := s.hosts[0], s.hosts[1], s.hosts[2]
	s.patchConfig(one, "ana", "a", "1")
	s.exchange(one, three)
	for n := range 90 {
		if n%3 == 0 {
			two.end()
			s.open(two)
		}
		s.patchConfig(two, "bob", "b", fmt.Sprint(n+1))
	}
	s.settle()
	text := one.loop.Node.Report.Problems[condition.WriteOverwritten.Type].Message
	if !strings.Contains(text, "ana on host-01") || !strings.Contains(text, "bob on host-02") || !strings.Contains(text, "too many changes") || s.conditions() != text {
		t.Errorf("host-01 reports %q, all hosts %q", text, s.conditions())
	}
}

// The stored copy of a lost write is damaged before it is placed.
func TestALostWriteThatCannotBeRead(t *testing.T) {
	s := newHistories(t).newStory(1)
	defer s.endAll()
	one, two := s.hosts[0], s.hosts[1]
	s.patchConfig(one, "ana", "a", "1")
	s.patchConfig(two, "bob", "b", "1")
	s.patchConfig(two, "bob", "b", "2")
	s.exchange(two, one)
	s.must(one.loop.Fleet.DB.Update(func(tx *bbolt.Tx) error {
		bucket := tx.Bucket([]byte("objects-replaced"))
		c := bucket.Cursor()
		c.Seek([]byte("ConfigMap/default/c"))
		key, value := c.Next()
		return bucket.Put(slices.Clone(key), slices.Clone(value[:len(value)-1]))
	}))
	s.settle()
	if text := s.conditions(); !strings.Contains(text, "configmap/default/c") || !strings.Contains(text, "no longer readable") {
		t.Errorf("the condition is %q", text)
	}
}

func configOf(name, value string) string {
	return fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s}\ndata: {a: %q}\n", name, value)
}

// A lost write that is too large together with the winner is reported, and not tried for ever.
func TestALostWriteThatCannotBeStored(t *testing.T) {
	longtest.SkipUnlessSoak(t)
	s := newHistories(t).newStory(1)
	defer s.endAll()
	set := func(h *storyHost, author, name, value string) {
		current, _ := h.loop.Cache.Get(objects.ResourceDaemonSets, "default", "web")
		ds := current.(*appsv1.DaemonSet).DeepCopy()
		setVariable(name, value)(ds)
		s.must(h.loop.Registry.PutObjects(author, ds))
	}
	set(s.hosts[0], "ana", "A", "1")
	set(s.hosts[1], "bob", "B", "1")
	set(s.hosts[1], "bob", "B", strings.Repeat("x", cluster.MaxBody*2/5)) // stored twice, and the merge adds a revision
	s.settle()
	if text := s.conditions(); !strings.Contains(text, "ana on host-01") || !strings.Contains(text, "bob on host-02") {
		t.Errorf("the condition is %q", text)
	}
}

// A file that is older than the object's history cannot be told from a new one. It is applied, and what it replaced is reported.
func TestAFileOlderThanTheHistory(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		for n := range 60 {
			h.File("/m/current.yaml", configOf("c", fmt.Sprint(n)))
		}
		h.Apply(configOf("c", "by hand"))
		h.File("/m/current.yaml", configOf("c", "next"))
		if text := h.Overwritten(); text != "" {
			t.Errorf("the next file of a path is reported: %s", text)
		}
		h.Apply(configOf("c", "by hand again"))
		h.LateFile("/m/late.yaml", configOf("c", "0"))
		for _, want := range []string{"configmap/default/c", "tester on ", "/m/late.yaml"} {
			if text := h.Overwritten(); !strings.Contains(text, want) {
				t.Errorf("%q is not in the condition %q", want, text)
			}
		}
		h.Apply(configOf("c", "by hand again"))
		h.After(core.Tick)
		if text := h.Overwritten(); text != "" {
			t.Errorf("the replaced content is back, and still reported: %s", text)
		}
	})
}

// Every lost write is reported, also after a restart, until the write is repeated or an hour has passed.
func TestAllLostWritesAreReported(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		one, two := f.Hosts[0], f.Hosts[1]
		names := []string{"changed", "deleted", "ignored"}
		for _, name := range names {
			one.Apply(configOf(name, "0"))
		}
		time.Sleep(10 * time.Second)
		f.Net.Partition([]string{"host-01"}, []string{"host-02"})
		time.Sleep(30 * time.Second)
		long := strings.Repeat("x", 1500)
		one.Apply(configOf("changed", long))
		one.Apply(configOf("ignored", "lost"))
		if err := one.Delete(objects.ResourceConfigMaps, "default", "deleted"); err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			two.Apply(configOf(name, "1"))
			two.Apply(configOf(name, "2"))
		}
		f.Net.Heal()
		expect := func(when string, want ...string) {
			t.Helper()
			time.Sleep(time.Minute)
			text := agenttest.ConditionOf(two.Loop.NodeObject("host-01"), condition.WriteOverwritten.Type).Message
			got := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.Contains(text, "configmap/default/"+name) })
			if !slices.Equal(got, want) {
				t.Fatalf("%s the condition lists %v, not %v: %s", when, got, want, text)
			}
			if len(want) == len(names) && (!strings.Contains(text, long+`"}}'`) || !strings.Contains(text, "picket delete configmap deleted -n default")) {
				t.Errorf("%s a command is missing or cut off: %s", when, text)
			}
		}
		expect("after the partition", names...)
		time.Sleep(3 * conflicts.PruneAfter)
		one.Kill()
		one.Boot()
		expect("after a restart", names...)
		if events := one.EventsOf("Overwritten"); len(events) != len(names) {
			t.Errorf("the events after a restart are %q", events)
		}
		two.Apply(configOf("changed", "3"))
		expect("after a write of another value", names...)
		two.Apply(configOf("changed", long))
		expect("after the lost value was written again", "deleted", "ignored")
		if err := two.Delete(objects.ResourceConfigMaps, "default", "deleted"); err != nil {
			t.Fatal(err)
		}
		expect("after the deletion was repeated", "ignored")
		one.Kill()
		one.Boot()
		expect("after another restart", "ignored")
		time.Sleep(40 * time.Minute)
		expect("after an hour")
	})
}
