package jobs_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/host/reboot/reboottest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/testkit/longtest"
)

const keyOfOnce = "Job/default/once"

// suspendedJob returns the manifest of a Job that stays unfinished.
func suspendedJob(name, image, annotations string) string {
	return fmt.Sprintf(`{apiVersion: batch/v1, kind: Job, metadata: {name: %s, annotations: {picket.io/run-on: EveryHost, %s}},
  spec: {suspend: true, template: {spec: {containers: [{name: main, image: "%s"}]}}}}`, name, annotations, image)
}

// cachedOnce returns the Job once as a host serves it, or nil.
func cachedOnce(h *agenttest.Host) *batchv1.Job {
	object, _ := h.Loop.Cache.Get(objects.ResourceJobs, "default", "once")
	j, _ := object.(*batchv1.Job)
	return j
}

// labelOnce writes a new version of the Job once.
func labelOnce(h *agenttest.Host, value int) error {
	j := cachedOnce(h).DeepCopy()
	j.Labels["version"] = fmt.Sprint(value)
	_, err := h.Write(cache.Write{Resource: objects.ResourceJobs, Namespace: "default", Name: "once", Object: j})
	return err
}

func storedOnce(h *agenttest.Host) (cluster.Object, objects.Body) {
	h.T.Helper()
	o, _ := h.Loop.Store.Get(keyOfOnce)
	_, body, err := objects.Read(o)
	if err != nil {
		h.T.Fatal(err)
	}
	return o, body
}

// splitFirstHost cuts the first host off, and waits until both sides have noticed.
func splitFirstHost(f *agenttest.Fleet) {
	f.Isolate("host-01")
	f.Hosts[0].After(2 * time.Minute)
}

// An edit has a higher generation than an ordinary deletion. The deleted Job must not return, also after its tombstone was compacted.
func TestDeletionOfAJobBeatsConcurrentEdits(t *testing.T) {
	for _, recreate := range []bool{false, true} {
		agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
			one, two := f.Hosts[0].Host, f.Hosts[1].Host
			two.Apply(suspendedJob("once", "busybox:1", ""))
			f.Within(time.Minute, "all hosts have the Job", f.SameStores)
			deleted := cachedOnce(one).UID
			splitFirstHost(f)
			for i := range 5 {
				f.Must(labelOnce(one, i))
			}
			two.LimitDeleted(0)
			f.Must(two.Delete(objects.ResourceJobs, "default", "once"))
			f.Within(30*time.Minute, "the tombstone is compacted", func() bool { return !two.IsStored(keyOfOnce) })
			if recreate {
				f.Must(one.Delete(objects.ResourceJobs, "default", "once"))
				two.Apply(suspendedJob("once", "busybox:2", ""))
			}
			f.Net.Heal()
			f.Within(5*time.Minute, "the hosts agree", f.SameStores)
			for _, h := range f.Hosts {
				if j := cachedOnce(h.Host); (j != nil) != recreate || j != nil && j.UID == deleted {
					t.Errorf("recreated %t: %s has %v", recreate, h.Config.Node.Name, j)
				}
			}
			if loss := one.LossOf("once"); !recreate && !strings.Contains(loss, "never merged") {
				t.Errorf("the lost edit is reported as %q", loss)
			}
		})
	}
}

// The limit keeps the generation of a Job below that of its tombstone.
func TestEditsOfAJobAreLimited(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0].Host
		h.Apply(suspendedJob("once", "busybox:1", ""))
		o, _ := storedOnce(h)
		f.Must(h.Do(func() error {
			version := cluster.Version{Generation: objects.MaxJobVersions - 1, Hash: o.Version.Hash}
			return h.Loop.Commit([]cluster.Write{{Key: o.Key, Body: o.Body, Version: &version}})
		}))
		f.Must(labelOnce(h, 1))
		agenttest.ExpectErrorText(t, labelOnce(h, 2), "it can only be deleted")
		f.Must(h.Delete(objects.ResourceJobs, "default", "once"))
	})
}

func TestConcurrentVersionsOfAJobAreNotMerged(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, write := range map[string]func(f *agenttest.Fleet, one, two *agenttest.Host){
		"two creations": func(f *agenttest.Fleet, one, two *agenttest.Host) {
			splitFirstHost(f)
			one.Apply(suspendedJob("once", "busybox:1", "a: b"))
			two.Apply(suspendedJob("once", "busybox:2", "c: d"))
		},
		"two equal creations": func(f *agenttest.Fleet, one, two *agenttest.Host) {
			splitFirstHost(f)
			one.Apply(suspendedJob("once", "busybox:1", ""))
			two.Apply(suspendedJob("once", "busybox:1", ""))
		},
		"two edits": func(f *agenttest.Fleet, one, two *agenttest.Host) {
			one.Apply(suspendedJob("once", "busybox:1", ""))
			f.Within(time.Minute, "all hosts have the Job", f.SameStores)
			splitFirstHost(f)
			one.Apply(suspendedJob("once", "busybox:1", "a: b"))
			two.Apply(suspendedJob("once", "busybox:1", "c: d"))
		},
	} {
		agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
			one, two := f.Hosts[0].Host, f.Hosts[1].Host
			write(f, one, two)
			a, _ := storedOnce(one)
			b, _ := storedOnce(two)
			f.Net.Heal()
			f.Within(5*time.Minute, "the hosts agree", f.SameStores)
			one.After(time.Minute)
			if now, _ := storedOnce(one); a.Version == b.Version || now.Version != a.Version && now.Version != b.Version {
				t.Errorf("%s: the versions %v and %v have become %v", name, a.Version, b.Version, now.Version)
			}
			if events := fmt.Sprint(one.EventsOf("Overwritten"), two.EventsOf("Overwritten")); !strings.Contains(events, "never merged") {
				t.Errorf("%s: the events are %s", name, events)
			}
		})
	}
}

// The door that creates a Job decides once which hosts are absent.
func TestEditsAndResigningKeepTheHostsOfAJob(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		one, three := f.Hosts[0].Host, f.Hosts[2]
		three.Kill()
		one.After(2 * time.Minute)
		one.Apply(suspendedJob("once", "busybox:1", ""))
		created := cachedOnce(one)
		_, body := storedOnce(one)
		if _, absent := body.Scope.Absent["host-03"]; !absent || len(body.Scope.Absent) != 1 || len(body.Scope.Hosts) != 3 {
			t.Fatalf("the Job is stored with %+v", body.Scope)
		}
		three.Boot()
		f.Add("host-04", true)
		f.Within(2*time.Minute, "all hosts are ready", f.AllReady)
		f.Must(labelOnce(one, 1))
		edited, _ := storedOnce(one)
		f.ChangeAuthority(func(int) {})
		f.Within(5*time.Minute, "the hosts agree", f.SameStores)
		resigned, now := storedOnce(one)
		if resigned.Version.Generation <= edited.Version.Generation {
			t.Fatal("the Job was not re-signed")
		}
		j := cachedOnce(one)
		if j.UID != created.UID || now.Since != 1 || !now.Created.Equal(&body.Created) || fmt.Sprint(now.Scope) != fmt.Sprint(body.Scope) {
			t.Errorf("the Job has changed from %v with %+v to %v with %+v", created, body.Scope, j, now.Scope)
		}
	})
}

func TestBackupsNeverCreateAJob(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0].Host
		h.Apply(suspendedJob("once", "busybox:1", "") + "\n---\n" + agenttest.Settings("1"))
		saved := h.Backup().Objects
		if len(saved) != 1 || saved[0].Key == keyOfOnce {
			t.Fatalf("the backup has %v", saved)
		}
		o, _ := storedOnce(h)
		f.Must(h.Delete(objects.ResourceJobs, "default", "once"))
		added := backup.Object{Key: o.Key, Generation: 1, Birth: 1, Body: o.Body, Hash: o.Version.Hash[:], Content: o.Content[:]}
		if _, told := h.Restore(append(saved, added), backup.Options{Replace: true}); !strings.Contains(told, "never restored") || cachedOnce(h) != nil {
			t.Errorf("the restore reports %q, and the Job is %v", told, cachedOnce(h))
		}
	})
}

func TestArchivedStatesNeverCreateAJob(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		one, two := agenttest.NewAuthority(t), agenttest.NewAuthority(t)
		h.Stop()
		agenttest.Certify(t, h.Config, one)
		h.Boot()
		h.Apply(suspendedJob("once", "busybox:1", "") + "\n---\n" + agenttest.NamedConfigMap("kept", "1"))
		h.Stop()
		agenttest.Certify(t, h.Config, two)
		h.Boot()
		h.After(time.Minute)
		if told := h.ComplaintOf(condition.StateSetAside.Type); !strings.Contains(told, "kept") || strings.Contains(told, keyOfOnce) {
			t.Errorf("the condition is %q", told)
		}
		agenttest.Certify(t, h.Config, two, one)
		h.After(time.Minute)
		if !h.HasConfigMap("kept") || h.IsStored(keyOfOnce) {
			t.Errorf("the ConfigMap is imported: %t, the Job: %t", h.HasConfigMap("kept"), h.IsStored(keyOfOnce))
		}
	})
}

func TestOnlyOneJobRebootsAtATime(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		const reboot = "picket.io/reboot: Always"
		h := f.Hosts[0]
		h.Kill()
		h.Config.ReplaceMachine(&reboottest.Machine{}) // otherwise the first Job fails at once
		h.Boot()
		f.Within(time.Minute, "the host is ready", f.AllReady)
		h.Apply(suspendedJob("once", "busybox:1", reboot))
		h.After(time.Minute)
		f.Must(labelOnce(h.Host, 1))
		f.Must(h.TryApply(suspendedJob("plain", "busybox:1", "")))
		agenttest.ExpectErrorText(t, h.TryApply(suspendedJob("second", "busybox:1", reboot)), "job/default/once has not finished")
		f.Must(h.Delete(objects.ResourceJobs, "default", "once"))
		f.Must(h.TryApply(suspendedJob("second", "busybox:1", reboot)))
	})
}

// Clients send the same manifest again with every verb. None of them may create a version, or lose the generated fields.
func TestUnchangedJobIsNotWritten(t *testing.T) {
	agenttest.WithClients(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		const path = "/apis/batch/v1/namespaces/default/jobs"
		h, c := f.Hosts[0].Host, agenttest.NewRawClient(t, f)
		body := agenttest.JSONOfYAML(t, suspendedJob("once", "busybox:1", ""))
		c.Must(agenttest.ByApply, path+"/once"+agenttest.ApplyQuery, body)
		h.After(time.Minute)
		j := cachedOnce(h)
		if uid := string(j.UID); j.Spec.Selector.MatchLabels[batchv1.ControllerUidLabel] != uid || j.Spec.Template.Labels["controller-uid"] != uid {
			t.Errorf("the Job %s has the selector %v and the labels %v", uid, j.Spec.Selector, j.Spec.Template.Labels)
		}
		before, _ := storedOnce(h)
		c.Must(agenttest.ByApply, path+"/once"+agenttest.ApplyQuery, body)
		c.Must(agenttest.ByMerge, path+"/once", body)
		exported := c.Must(http.MethodGet, path+"/once/status", nil).Body
		c.Must(http.MethodPut, path+"/once", exported)
		if now, _ := storedOnce(h); now.Version != before.Version {
			t.Errorf("the Job was written again: %s", now.Body)
		}
		c.Must(http.MethodPut, path+"/once", body) // it changes only the managers
		if now := cachedOnce(h); now.UID != j.UID || now.Generation != 1 {
			t.Errorf("a replacement has changed the Job: %v", now)
		}
		if stored, _ := storedOnce(h); strings.Contains(string(stored.Body), "picket.io/hosts") {
			t.Errorf("the count of hosts is stored: %s", stored.Body)
		}
		if a := c.Send(http.MethodPut, path+"/once/status", exported); a.Code != http.StatusMethodNotAllowed {
			t.Errorf("a write of the status: %s", a.Body)
		}
		if a := c.Send(http.MethodDelete, path+"/once?propagationPolicy=Orphan", nil); !strings.Contains(string(a.Body), "cannot be orphaned") {
			t.Errorf("a deletion without the pods: %s", a.Body)
		}
		c.Must(http.MethodDelete, path+"/once?propagationPolicy=Foreground", nil)
		f.Within(time.Minute, "the Job is gone", func() bool { return cachedOnce(h) == nil })
		saved := agenttest.DecodeMap(t, exported)
		delete(saved["metadata"].(map[string]any), "resourceVersion")
		if a := c.Send(http.MethodPost, path, agenttest.EncodeMap(saved)); !strings.Contains(string(a.Body), "to run a copy of an earlier Job again") {
			t.Errorf("a saved copy: %s", a.Body)
		}
	})
}

func TestDeletionOfANamespaceDeletesItsJobsForGood(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		h.Apply(suspendedJob("once, namespace: team", "busybox:1", ""))
		f.Must(h.Delete(objects.Resources["Namespace"], "", "team"))
		if o, _ := h.Loop.Store.Get("Job/team/once"); !o.Deleted || o.Version.Generation <= objects.MaxJobVersions {
			t.Errorf("the store has %+v", o)
		}
	})
}
