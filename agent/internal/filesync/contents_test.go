package filesync_test

import (
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
)

// A manifest is tried with kubectl, deleted, and then installed as a file: it runs. From then on a deletion counts for files that come late.
func TestFileThatWasTriedByHand(t *testing.T) {
	web := agenttest.WebOf("busybox:1", "")
	for name, try := range map[string]func(h *agenttest.Host){
		"applied, deleted": func(h *agenttest.Host) { h.Apply(web); h.DeleteWeb() },
		"created, deleted": func(h *agenttest.Host) {
			o := h.Objects(web)[0]
			o.SetAnnotations(nil)
			manifest.Default(o)
			if _, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: o, Create: true}); err != nil {
				t.Fatal(err)
			}
			h.DeleteWeb()
		},
		"applied twice": func(h *agenttest.Host) {
			h.Apply(web)
			h.Apply(agenttest.WebOf("busybox:2", ""))
			h.Apply(web)
			h.DeleteWeb()
		},
		"applied":          func(h *agenttest.Host) { h.Apply(web) },
		"applied, changed": func(h *agenttest.Host) { h.Apply(web); h.Apply(agenttest.WebOf("busybox:2", "")) },
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				try(h)
				before := h.Running()
				h.File("/m/web.yaml", web)
				h.After(agenttest.RunsFor)
				if now := h.Running(); len(now) != 1 || h.DaemonSet("web").Spec.Template.Spec.Containers[0].Image != "busybox:1" {
					t.Fatalf("%d containers run; events: %v", len(now), h.EventsOf("ManifestOutdated"))
				} else if name == "applied" && now[0].ID != before[0].ID {
					t.Error("the container was restarted")
				}
				o, _ := h.Loop.Store.Get(agenttest.WebKey)
				h.File("/m/again.yaml", web)
				if again, _ := h.Loop.Store.Get(agenttest.WebKey); again.Version != o.Version {
					t.Error("another file with the same content is a write")
				}
				h.DeleteWeb()
				h.File("/m/late.yaml", web)
				if events := h.EventsOf("ManifestOutdated"); len(h.Running()) != 0 || len(events) != 1 {
					t.Errorf("%d containers run; events: %v", len(h.Running()), events)
				}
			})
		})
	}
}

// A host that is no door takes a file for what is in force already, whoever applied that.
func TestFileOfAPlainHostThatWasTriedByHand(t *testing.T) {
	agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		plain := f.Add("plain", false)
		f.Within(time.Minute, "all are ready", f.AllReady)
		f.Hosts[0].Apply(agenttest.WebOf("busybox", ""))
		f.Within(10*time.Second, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) }) })
		plain.File("/m/web.yaml", agenttest.WebOf("busybox", ""))
	})
}

// otherDefaults has all contents of the DaemonSet known by other hashes, as they are in a release with other defaults.
func otherDefaults(h *agenttest.Host) {
	h.T.Helper()
	err := h.Do(func() error {
		o, _ := h.Loop.Store.Get(agenttest.WebKey)
		contents := slices.Clone(o.Contents())
		for i := range contents {
			if !objects.IsMark(contents[i]) {
				contents[i][0] ^= 1
			}
		}
		w := cluster.Write{Key: agenttest.WebKey, Body: o.Body, Hash: o.Version.Hash, Past: contents, Deleted: o.Deleted, Author: o.Author}
		if !o.Deleted {
			w.Content = contents[len(contents)-1]
		}
		return h.Loop.Commit([]cluster.Write{w})
	})
	if err != nil {
		h.T.Fatal(err)
	}
}

// A host with another release recognises an old manifest by what was written.
func TestOldFileOfAnotherRelease(t *testing.T) {
	for name, last := range map[string]func(h *agenttest.Host){
		"replaced": func(h *agenttest.Host) { h.File("/m/web.yaml", agenttest.WebOf("busybox:2", "")) },
		"deleted":  func(h *agenttest.Host) { h.DeleteWeb() },
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
				h.File("/m/web.yaml", agenttest.WebOf("busybox:1", ""))
				last(h)
				otherDefaults(h)
				before, _ := h.Loop.Store.Get(agenttest.WebKey)
				h.LateFile("/m/late.yaml", agenttest.WebOf("busybox:1", ""))
				if o, _ := h.Loop.Store.Get(agenttest.WebKey); o.Version != before.Version || len(h.EventsOf("ManifestOutdated")) != 1 {
					t.Errorf("an old manifest was taken for a new one; events: %v", h.EventsOf("ManifestOutdated"))
				}
			})
		})
	}
}

// What the first release remembered of a file counts: who goes back to what was there before is followed, a file that is late is not.
func TestMemoryOfTheFirstRelease(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		const path = "/m/web.yaml"
		image := func(want string) {
			t.Helper()
			if got := h.DaemonSet("web").Spec.Template.Spec.Containers[0].Image; got != want {
				t.Errorf("the image is %s, not %s", got, want)
			}
		}
		h.File(path, agenttest.WebOf("busybox:1", ""))
		h.File(path, agenttest.WebOf("busybox:2", ""))
		file, _ := h.Loop.State.Applied(path)
		file.Format = 0
		file.Older[agenttest.WebKey] = slices.DeleteFunc(file.Older[agenttest.WebKey], objects.IsMark)
		if len(file.Older[agenttest.WebKey]) != 1 {
			t.Errorf("%d contents are older", len(file.Older[agenttest.WebKey]))
		}
		remember := func() {
			if err := h.Loop.State.SetApplied(path, file); err != nil {
				t.Fatal(err)
			}
		}
		remember()
		h.File(path, agenttest.WebOf("busybox:1", ""))
		image("busybox:1")
		h.File(path, agenttest.WebOf("busybox:3", ""))
		remember() // as if this host had slept since
		h.File(path, agenttest.WebOf("busybox:1", ""))
		image("busybox:3")
	})
}
