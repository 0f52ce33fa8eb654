package store

import (
	"encoding/hex"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/model/state"
	"github.com/picketd/picket/agent/internal/store/archive"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

var update = flag.Bool("update", false, "add new formats to testdata/records.txt")

// storedAt is a time in records of tests.
var storedAt = time.Unix(1800000000, 0).UTC()

// storedPod is a record with everything in it.
func storedPod() pods.Record {
	grace := int64(30)
	return pods.Record{
		Pod: &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{
				Name: "web-abcde", Namespace: "default", UID: "11111111-1111-1111-1111-111111111111", CreationTimestamp: metav1.Time{Time: storedAt.Local()},
				Labels:                     map[string]string{"app": "web", appsv1.ControllerRevisionHashLabelKey: "5d9c"},
				Annotations:                map[string]string{daemonset.AnnotationConfig: "e3b0c44298"},
				OwnerReferences:            []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "DaemonSet", Name: "web", UID: "22222222-2222-2222-2222-222222222222"}},
				DeletionGracePeriodSeconds: &grace,
			},
			Spec:   corev1.PodSpec{NodeName: "host-01", HostNetwork: true, Containers: []corev1.Container{{Name: "web", Image: "busybox"}}},
			Status: corev1.PodStatus{Phase: corev1.PodRunning, HostIP: "10.0.0.1"},
		},
		Stop:     &pod.Stop{Deadline: storedAt, Reason: "an update", Linger: time.Second},
		Evicted:  &pods.Eviction{Reason: reasons.Evicted, Message: "it took too much", At: storedAt, Grace: time.Second},
		Labelled: true, Warm: true, Format: pods.RecordFormat,
	}
}

func storedMemory() state.Memory {
	version := daemonset.Version{Generation: 3, Tag: [4]byte{1, 2, 3, 4}}
	return state.Memory{
		Failures:  daemonset.Failures{Generation: 3, Count: 2, Last: storedAt},
		Evictions: map[string]daemonset.Eviction{"a=b:NoExecute": {Since: storedAt, Evicted: true}},
		Rollout:   daemonset.Memory{Updating: true, Since: storedAt, For: version, Stuck: true, Broken: true, Away: daemonset.Digest{1}},
		Said:      daemonset.AckedViews{Entry: 4, Version: version, Views: []daemonset.Digest{{2}, {3}}},
	}
}

// record is something of which there are several formats, the first one 0.
type record struct {
	name    string
	format  int // that is written now
	written string
	read    func(text string) (any, error)
	want    any
}

// records are what a host keeps for its next agent, as it is on the disk.
func records(t *testing.T, dir string) []record {
	t.Helper()
	set, r := pods.New(&pod.Config{Dir: dir}, nil), storedPod()
	if err := set.Records.Save(r, false); err != nil {
		t.Fatal(err)
	}
	written, err := os.ReadFile(filepath.Join(dir, string(r.Pod.UID)+".json"))
	if err != nil {
		t.Fatal(err)
	}
	db, _, err := cluster.OpenDB(filepath.Join(dir, "state.db"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	s, err := state.Open(db, storedAt)
	m, of := storedMemory(), archive.Owner{Fleet: "prod", Authorities: []byte(strings.Repeat("a", 32))}
	if err == nil {
		err = s.SaveMemory("default/web", &m)
	}
	if err == nil {
		err = archive.SaveBinding(db, archive.Owner{}, of)
	}
	if err != nil {
		t.Fatal(err)
	}
	var remembered, bound string
	read := func(bucket []byte, f func(k, v []byte)) {
		_ = db.View(func(tx *bbolt.Tx) error {
			return tx.Bucket(bucket).ForEach(func(k, v []byte) error { f(k, v); return nil })
		})
	}
	read([]byte("memory"), func(k, v []byte) { remembered += fmt.Sprintf("%s=%s", k, v) })
	read(archive.BucketBinding, func(k, v []byte) { bound += fmt.Sprintf("%s=%s ", k, hex.EncodeToString(v)) })
	put := func(bucket []byte, pairs string, decode func(string) []byte) error {
		return db.Update(func(tx *bbolt.Tx) error {
			for pair := range strings.FieldsSeq(pairs) {
				k, v, _ := strings.Cut(pair, "=")
				if err := tx.Bucket(bucket).Put([]byte(k), decode(v)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return []record{
		{"pod record", pods.RecordFormat, string(written), func(text string) (any, error) {
			var r pods.Record
			err := json.Unmarshal([]byte(text), &r)
			r.Format = pods.RecordFormat
			return r, err
		}, r},
		// Line 2 has format 1 too, without a field that is no longer used.
		{"planner memory", 2, remembered, func(text string) (any, error) {
			k, v, _ := strings.Cut(text, "=")
			if err := db.Update(func(tx *bbolt.Tx) error { return tx.Bucket([]byte("memory")).Put([]byte(k), []byte(v)) }); err != nil {
				return nil, err
			}
			return s.LoadMemory("default/web")
		}, m},
		{"owner", archive.StateFormat, bound, func(text string) (any, error) {
			err := put(archive.BucketBinding, text, func(v string) []byte { b, _ := hex.DecodeString(v); return b })
			if err != nil {
				return nil, err
			}
			return archive.ReadOwner(db)
		}, of},
	}
}

// What a release keeps on the disk is read by every later one. A line of the file may not change, only get company.
func TestRecords(t *testing.T) {
	const path = "testdata/records.txt"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	golden, now := map[string]string{}, string(text)
	for line := range strings.Lines(string(text)) {
		name, content, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		golden[name] = content
	}
	for _, r := range records(t, t.TempDir()) {
		for format := range r.format + 1 {
			name := fmt.Sprintf("%s %d", r.name, format)
			content, there := golden[name]
			switch {
			case !there && *update:
				now += name + "\t" + r.written + "\n"
				continue
			case format == r.format && content != r.written:
				t.Errorf("%s is written as\n%s\nnot as\n%s", name, r.written, content)
			}
			if got, err := r.read(content); err != nil || !reflect.DeepEqual(got, r.want) {
				t.Errorf("%s reads as %+v, not as %+v: %v", name, got, r.want, err)
			}
		}
	}
	if *update {
		if err := os.WriteFile(path, []byte(now), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// A host whose planner's memory is damaged keeps its pods, and says what it lost.
func TestDamagedMemory(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox:1", ""))
		h.After(time.Minute)
		before := h.OnlyPod()
		err := h.Do(func() error {
			return h.Loop.State.DB.Update(func(tx *bbolt.Tx) error {
				return tx.Bucket([]byte("memory")).Put([]byte("default/web"), []byte(`{"Failures":`))
			})
		})
		if err != nil {
			t.Fatal(err)
		}
		h.Stop()
		h.Boot()
		h.After(time.Minute)
		if after := h.OnlyPod(); after.UID != before.UID || !agent.PodReady(after) {
			t.Errorf("pod %s is %s: %+v", before.UID, after.UID, after.Status)
		}
		if log := h.Log.String(); !strings.Contains(log, "are damaged") || !strings.Contains(log, "default/web") {
			t.Errorf("the log says %q", log)
		}
	})
}

// After a rollback a host has records of a newer picketd. Its pods run on, and it says so.
func TestRecordsOfANewerPicketd(t *testing.T) {
	for name, change := range map[string]func(record map[string]any){
		"one more field":        func(r map[string]any) { r["mesh"] = map[string]any{"a": 1} },
		"a field of other type": func(r map[string]any) { r["stop"] = "later"; r["evicted"] = []int{1} },
		"no pod that is known":  func(r map[string]any) { r["pod"] = "elsewhere" },
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				h.Apply(agenttest.WebOf("busybox", ""))
				h.After(time.Minute)
				ran, path := h.Running(), filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), string(h.OnlyPod().UID)+".json")
				h.Stop()
				b, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				var r map[string]any
				if err = json.Unmarshal(b, &r); err == nil {
					r["format"] = pods.RecordFormat + 1
					change(r)
					b, err = json.Marshal(r)
				}
				if err == nil {
					err = os.WriteFile(path, b, 0o600)
				}
				if err != nil {
					t.Fatal(err)
				}
				h.Boot()
				h.After(time.Minute)
				if now := h.Running(); len(now) != 1 || now[0].ID != ran[0].ID || h.OnlyPod().Name == "" {
					t.Errorf("running are %v, before %v", now, ran)
				}
				if told := h.EventsOf("NewerFormat"); len(told) != 1 || !strings.Contains(told[0], path) {
					t.Errorf("told is %q", told)
				}
				if aside, _ := filepath.Glob(filepath.Join(agent.DataDir(h.Config.DataDir).PodsDir(), "*.corrupt")); len(aside) > 0 {
					t.Errorf("set aside is %q", aside)
				}
			})
		})
	}
}

// A newer state file is used as it is.
func TestAStateOfANewerPicketd(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(agenttest.WebOf("busybox", ""))
		err := h.Loop.Fleet.DB.Update(func(tx *bbolt.Tx) error { return tx.Bucket(archive.BucketBinding).Put(archive.KeyFormat, []byte("2")) })
		if err != nil {
			t.Fatal(err)
		}
		h.Stop()
		h.Boot()
		h.DaemonSet("web")
		if told := h.EventsOf("NewerFormat"); len(told) != 1 {
			t.Errorf("told is %q", told)
		}
	})
}
