package agent

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/host/reboot/reboottest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/testkit/longtest"
)

const keyOfOnce = "Job/default/once"

// suspendedJob returns the manifest of a Job that stays unfinished.
func suspendedJob(name, image, annotations string) string {
	return fmt.Sprintf(`{apiVersion: batch/v1, kind: Job, metadata: {name: %s, annotations: {picket.io/run-on: EveryHost, %s}},
  spec: {suspend: true, template: {spec: {containers: [{name: main, image: "%s"}]}}}}`, name, annotations, image)
}

// cachedOnce returns the Job once as a host serves it, or nil.
func cachedOnce(h *testHost) *batchv1.Job {
	object, _ := h.loop.Cache.Get(objects.ResourceJobs, "default", "once")
	j, _ := object.(*batchv1.Job)
	return j
}

// labelOnce writes a new version of the Job once.
func labelOnce(h *testHost, value int) error {
	j := cachedOnce(h).DeepCopy()
	j.Labels["version"] = fmt.Sprint(value)
	_, err := h.write(api.Write{Resource: objects.ResourceJobs, Namespace: "default", Name: "once", Object: j})
	return err
}

func storedOnce(h *testHost) (cluster.Object, objects.Body) {
	h.t.Helper()
	o, _ := h.loop.Store.Get(keyOfOnce)
	_, body, err := objects.Read(o)
	if err != nil {
		h.t.Fatal(err)
	}
	return o, body
}

// splitFirstHost cuts the first host off, and waits until both sides have noticed.
func splitFirstHost(f *testFleet) {
	f.isolate("host-01")
	f.hosts[0].after(2 * time.Minute)
}

// An edit has a higher generation than an ordinary deletion. The deleted Job must not return, also after its tombstone was compacted.
func TestDeletionOfAJobBeatsConcurrentEdits(t *testing.T) {
	for _, recreate := range []bool{false, true} {
		withFleet(t, 3, func(t *testing.T, f *testFleet) {
			one, two := f.hosts[0].testHost, f.hosts[1].testHost
			f.raise()
			two.apply(suspendedJob("once", "busybox:1", ""))
			f.within(time.Minute, "all hosts have the Job", f.sameStores)
			deleted := cachedOnce(one).UID
			splitFirstHost(f)
			for i := range 5 {
				f.must(labelOnce(one, i))
			}
			two.limitDeleted(0)
			f.must(two.delete(objects.ResourceJobs, "default", "once"))
			f.within(30*time.Minute, "the tombstone is compacted", func() bool { return !two.isStored(keyOfOnce) })
			if recreate {
				f.must(one.delete(objects.ResourceJobs, "default", "once"))
				two.apply(suspendedJob("once", "busybox:2", ""))
			}
			f.net.Heal()
			f.within(5*time.Minute, "the hosts agree", f.sameStores)
			for _, h := range f.hosts {
				if j := cachedOnce(h.testHost); (j != nil) != recreate || j != nil && j.UID == deleted {
					t.Errorf("recreated %t: %s has %v", recreate, h.cfg.Node.Name, j)
				}
			}
			if loss := one.lossOf("once"); !recreate && !strings.Contains(loss, "never merged") {
				t.Errorf("the lost edit is reported as %q", loss)
			}
		})
	}
}

// The limit keeps the generation of a Job below that of its tombstone.
func TestEditsOfAJobAreLimited(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0].testHost
		f.raise()
		h.apply(suspendedJob("once", "busybox:1", ""))
		o, _ := storedOnce(h)
		f.must(h.do(func() error {
			version := cluster.Version{Generation: objects.MaxJobVersions - 1, Hash: o.Version.Hash}
			return h.loop.Commit([]cluster.Write{{Key: o.Key, Body: o.Body, Version: &version}})
		}))
		f.must(labelOnce(h, 1))
		expectErrorText(t, labelOnce(h, 2), "it can only be deleted")
		f.must(h.delete(objects.ResourceJobs, "default", "once"))
	})
}

func TestConcurrentVersionsOfAJobAreNotMerged(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, write := range map[string]func(f *testFleet, one, two *testHost){
		"two creations": func(f *testFleet, one, two *testHost) {
			splitFirstHost(f)
			one.apply(suspendedJob("once", "busybox:1", "a: b"))
			two.apply(suspendedJob("once", "busybox:2", "c: d"))
		},
		"two equal creations": func(f *testFleet, one, two *testHost) {
			splitFirstHost(f)
			one.apply(suspendedJob("once", "busybox:1", ""))
			two.apply(suspendedJob("once", "busybox:1", ""))
		},
		"two edits": func(f *testFleet, one, two *testHost) {
			one.apply(suspendedJob("once", "busybox:1", ""))
			f.within(time.Minute, "all hosts have the Job", f.sameStores)
			splitFirstHost(f)
			one.apply(suspendedJob("once", "busybox:1", "a: b"))
			two.apply(suspendedJob("once", "busybox:1", "c: d"))
		},
	} {
		withFleet(t, 3, func(t *testing.T, f *testFleet) {
			one, two := f.hosts[0].testHost, f.hosts[1].testHost
			f.raise()
			write(f, one, two)
			a, _ := storedOnce(one)
			b, _ := storedOnce(two)
			f.net.Heal()
			f.within(5*time.Minute, "the hosts agree", f.sameStores)
			one.after(time.Minute)
			if now, _ := storedOnce(one); a.Version == b.Version || now.Version != a.Version && now.Version != b.Version {
				t.Errorf("%s: the versions %v and %v have become %v", name, a.Version, b.Version, now.Version)
			}
			if events := fmt.Sprint(one.eventsOf("Overwritten"), two.eventsOf("Overwritten")); !strings.Contains(events, "never merged") {
				t.Errorf("%s: the events are %s", name, events)
			}
		})
	}
}

// The door that creates a Job decides once which hosts are absent.
func TestEditsAndResigningKeepTheHostsOfAJob(t *testing.T) {
	longtest.SkipIfShort(t)
	withFleet(t, 3, func(t *testing.T, f *testFleet) {
		one, three := f.hosts[0].testHost, f.hosts[2]
		f.raise()
		three.kill()
		one.after(2 * time.Minute)
		one.apply(suspendedJob("once", "busybox:1", ""))
		created := cachedOnce(one)
		_, body := storedOnce(one)
		if _, absent := body.Scope.Absent["host-03"]; !absent || len(body.Scope.Absent) != 1 || len(body.Scope.Hosts) != 3 {
			t.Fatalf("the Job is stored with %+v", body.Scope)
		}
		three.boot()
		f.add("host-04", true)
		f.within(2*time.Minute, "all hosts are ready", f.allReady)
		f.must(labelOnce(one, 1))
		edited, _ := storedOnce(one)
		f.changeAuthority(func(int) {})
		f.within(5*time.Minute, "the hosts agree", f.sameStores)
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
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0].testHost
		f.raise()
		h.apply(suspendedJob("once", "busybox:1", "") + "\n---\n" + settings("1"))
		saved := h.backup().Objects
		if len(saved) != 1 || saved[0].Key == keyOfOnce {
			t.Fatalf("the backup has %v", saved)
		}
		o, _ := storedOnce(h)
		f.must(h.delete(objects.ResourceJobs, "default", "once"))
		added := backup.Object{Key: o.Key, Generation: 1, Birth: 1, Body: o.Body, Hash: o.Version.Hash[:], Content: o.Content[:]}
		if _, told := h.restore(append(saved, added), backup.Options{Replace: true}); !strings.Contains(told, "never restored") || cachedOnce(h) != nil {
			t.Errorf("the restore reports %q, and the Job is %v", told, cachedOnce(h))
		}
	})
}

func TestArchivedStatesNeverCreateAJob(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		one, two := newAuthority(t), newAuthority(t)
		h.stop()
		certify(t, h.cfg, one)
		h.boot()
		h.loop.Fleet.RaiseLevel(fleetlevel.Known)
		h.apply(suspendedJob("once", "busybox:1", "") + "\n---\n" + namedConfigMap("kept", "1"))
		h.stop()
		certify(t, h.cfg, two)
		h.boot()
		h.after(time.Minute)
		if told := h.complaintOf(condition.StateSetAside.Type); !strings.Contains(told, "kept") || strings.Contains(told, keyOfOnce) {
			t.Errorf("the condition is %q", told)
		}
		certify(t, h.cfg, two, one)
		h.after(time.Minute)
		if !h.hasConfigMap("kept") || h.isStored(keyOfOnce) {
			t.Errorf("the ConfigMap is imported: %t, the Job: %t", h.hasConfigMap("kept"), h.isStored(keyOfOnce))
		}
	})
}

func TestJobsNeedAFinishedUpgrade(t *testing.T) {
	withFleet(t, 2, func(t *testing.T, f *testFleet) {
		one, text := f.hosts[0], suspendedJob("once", "busybox:1", "")
		f.hosts[1].becomes(6)
		f.within(time.Minute, "the older host has reported", func() bool { return len(one.levels().Outdated()) == 1 })
		const want = "Jobs cannot be created, because the fleet's upgrade is not finished: install this release on host-02"
		expectErrorText(t, one.tryApply(text), want)
		_, err := one.write(api.Write{Resource: objects.ResourceJobs, Namespace: "default", Name: "once", Object: one.objects(text)[0], Create: true, DryRun: true})
		expectErrorText(t, err, want)

		f.hosts[1].becomes(fleetlevel.Known)
		f.within(time.Minute, "all hosts are upgraded", func() bool { return one.levels().Next == fleetlevel.Known })
		f.raise()
		f.hosts[1].becomes(6)
		one.after(time.Minute)
		one.apply(text)
		if _, body := storedOnce(one.testHost); len(body.Scope.Absent) != 1 {
			t.Errorf("after a downgrade of host-02, the Job is stored with %+v", body.Scope)
		}
	})
}

func TestOnlyOneJobRebootsAtATime(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		const reboot = "picket.io/reboot: Always"
		h := f.hosts[0]
		h.kill()
		h.cfg.machine = &reboottest.Machine{} // otherwise the first Job fails at once
		h.boot()
		f.within(time.Minute, "the host is ready", f.allReady)
		f.raise()
		h.apply(suspendedJob("once", "busybox:1", reboot))
		h.after(time.Minute)
		f.must(labelOnce(h.testHost, 1))
		f.must(h.tryApply(suspendedJob("plain", "busybox:1", "")))
		expectErrorText(t, h.tryApply(suspendedJob("second", "busybox:1", reboot)), "job/default/once has not finished")
		f.must(h.delete(objects.ResourceJobs, "default", "once"))
		f.must(h.tryApply(suspendedJob("second", "busybox:1", reboot)))
	})
}

// Clients send the same manifest again with every verb. None of them may create a version, or lose the generated fields.
func TestUnchangedJobIsNotWritten(t *testing.T) {
	withClients(t, 1, func(t *testing.T, f *testFleet) {
		const path = "/apis/batch/v1/namespaces/default/jobs"
		f.raise()
		h, c := f.hosts[0].testHost, newRawClient(t, f)
		body := jsonOfYAML(t, suspendedJob("once", "busybox:1", ""))
		c.must(byApply, path+"/once"+applyQuery, body)
		h.after(time.Minute)
		j := cachedOnce(h)
		if uid := string(j.UID); j.Spec.Selector.MatchLabels[batchv1.ControllerUidLabel] != uid || j.Spec.Template.Labels["controller-uid"] != uid {
			t.Errorf("the Job %s has the selector %v and the labels %v", uid, j.Spec.Selector, j.Spec.Template.Labels)
		}
		before, _ := storedOnce(h)
		c.must(byApply, path+"/once"+applyQuery, body)
		c.must(byMerge, path+"/once", body)
		exported := c.must(http.MethodGet, path+"/once/status", nil).body
		c.must(http.MethodPut, path+"/once", exported)
		if now, _ := storedOnce(h); now.Version != before.Version {
			t.Errorf("the Job was written again: %s", now.Body)
		}
		c.must(http.MethodPut, path+"/once", body) // it changes only the managers
		if now := cachedOnce(h); now.UID != j.UID || now.Generation != 1 {
			t.Errorf("a replacement has changed the Job: %v", now)
		}
		if stored, _ := storedOnce(h); strings.Contains(string(stored.Body), "picket.io/hosts") {
			t.Errorf("the count of hosts is stored: %s", stored.Body)
		}
		if a := c.send(http.MethodPut, path+"/once/status", exported); a.code != http.StatusMethodNotAllowed {
			t.Errorf("a write of the status: %s", a.body)
		}
		if a := c.send(http.MethodDelete, path+"/once?propagationPolicy=Orphan", nil); !strings.Contains(string(a.body), "cannot be orphaned") {
			t.Errorf("a deletion without the pods: %s", a.body)
		}
		c.must(http.MethodDelete, path+"/once?propagationPolicy=Foreground", nil)
		f.within(time.Minute, "the Job is gone", func() bool { return cachedOnce(h) == nil })
		saved := decodeMap(t, exported)
		delete(saved["metadata"].(map[string]any), "resourceVersion")
		if a := c.send(http.MethodPost, path, encodeMap(saved)); !strings.Contains(string(a.body), "to run a copy of an earlier Job again") {
			t.Errorf("a saved copy: %s", a.body)
		}
	})
}

func TestDeletionOfANamespaceDeletesItsJobsForGood(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		h := f.hosts[0]
		f.raise()
		h.apply(suspendedJob("once, namespace: team", "busybox:1", ""))
		f.must(h.delete(objects.Resources["Namespace"], "", "team"))
		if o, _ := h.loop.Store.Get("Job/team/once"); !o.Deleted || o.Version.Generation <= objects.MaxJobVersions {
			t.Errorf("the store has %+v", o)
		}
	})
}
