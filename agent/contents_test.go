package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
)

const webKey = "DaemonSet/default/web"

func (h *testHost) deleteWeb() {
	h.t.Helper()
	if err := h.delete(objects.ResourceDaemonSets, "default", "web"); err != nil {
		h.t.Fatal(err)
	}
	h.after(runsFor)
}

// runsFor is long enough for a deleted pod to end.
const runsFor = time.Minute

// A manifest is tried with kubectl, deleted, and then installed as a file: it runs. From then on a deletion counts for files that come late.
func TestFileThatWasTriedByHand(t *testing.T) {
	web := webOf("busybox:1", "")
	for name, try := range map[string]func(h *testHost){
		"applied, deleted": func(h *testHost) { h.apply(web); h.deleteWeb() },
		"created, deleted": func(h *testHost) {
			o := h.objects(web)[0]
			o.SetAnnotations(nil)
			manifest.Default(o)
			if _, err := h.write(api.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: o, Create: true}); err != nil {
				t.Fatal(err)
			}
			h.deleteWeb()
		},
		"applied twice":    func(h *testHost) { h.apply(web); h.apply(webOf("busybox:2", "")); h.apply(web); h.deleteWeb() },
		"applied":          func(h *testHost) { h.apply(web) },
		"applied, changed": func(h *testHost) { h.apply(web); h.apply(webOf("busybox:2", "")) },
	} {
		t.Run(name, func(t *testing.T) {
			withHost(t, func(t *testing.T, h *testHost) {
				try(h)
				before := h.running()
				h.file("/m/web.yaml", web)
				h.after(runsFor)
				if now := h.running(); len(now) != 1 || h.daemonSet("web").Spec.Template.Spec.Containers[0].Image != "busybox:1" {
					t.Fatalf("%d containers run; events: %v", len(now), h.eventsOf("ManifestOutdated"))
				} else if name == "applied" && now[0].ID != before[0].ID {
					t.Error("the container was restarted")
				}
				o, _ := h.loop.Store.Get(webKey)
				h.file("/m/again.yaml", web)
				if again, _ := h.loop.Store.Get(webKey); again.Version != o.Version {
					t.Error("another file with the same content is a write")
				}
				h.deleteWeb()
				h.file("/m/late.yaml", web)
				if events := h.eventsOf("ManifestOutdated"); len(h.running()) != 0 || len(events) != 1 {
					t.Errorf("%d containers run; events: %v", len(h.running()), events)
				}
			})
		})
	}
}

// A host that is no door takes a file for what is in force already, whoever applied that.
func TestFileOfAPlainHostThatWasTriedByHand(t *testing.T) {
	withFleet(t, 1, func(t *testing.T, f *testFleet) {
		plain := f.add("plain", false)
		f.within(time.Minute, "all are ready", f.allReady)
		f.hosts[0].apply(webOf("busybox", ""))
		f.within(10*time.Second, "web runs", func() bool { return f.everywhere(func(h *fleetHost) bool { return h.webReady(2, 2) }) })
		plain.file("/m/web.yaml", webOf("busybox", ""))
	})
}

// otherDefaults has all contents of the DaemonSet known by other hashes, as they are in a release with other defaults.
func (h *testHost) otherDefaults() {
	h.t.Helper()
	err := h.do(func() error {
		o, _ := h.loop.Store.Get(webKey)
		contents := slices.Clone(o.Contents())
		for i := range contents {
			if !objects.IsMark(contents[i]) {
				contents[i][0] ^= 1
			}
		}
		w := cluster.Write{Key: webKey, Body: o.Body, Hash: o.Version.Hash, Past: contents, Deleted: o.Deleted, Author: o.Author}
		if !o.Deleted {
			w.Content = contents[len(contents)-1]
		}
		return h.loop.Commit([]cluster.Write{w})
	})
	if err != nil {
		h.t.Fatal(err)
	}
}

// A host with another release recognises an old manifest by what was written.
func TestOldFileOfAnotherRelease(t *testing.T) {
	for name, last := range map[string]func(h *testHost){
		"replaced": func(h *testHost) { h.file("/m/web.yaml", webOf("busybox:2", "")) },
		"deleted":  func(h *testHost) { h.deleteWeb() },
	} {
		t.Run(name, func(t *testing.T) {
			withHost(t, func(t *testing.T, h *testHost) {
				h.file("/m/web.yaml", webOf("busybox:1", ""))
				last(h)
				h.otherDefaults()
				before, _ := h.loop.Store.Get(webKey)
				h.lateFile("/m/late.yaml", webOf("busybox:1", ""))
				if o, _ := h.loop.Store.Get(webKey); o.Version != before.Version || len(h.eventsOf("ManifestOutdated")) != 1 {
					t.Errorf("an old manifest was taken for a new one; events: %v", h.eventsOf("ManifestOutdated"))
				}
			})
		})
	}
}

// What the first release remembered of a file counts: who goes back to what was there before is followed, a file that is late is not.
func TestMemoryOfTheFirstRelease(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		const path = "/m/web.yaml"
		image := func(want string) {
			t.Helper()
			if got := h.daemonSet("web").Spec.Template.Spec.Containers[0].Image; got != want {
				t.Errorf("the image is %s, not %s", got, want)
			}
		}
		h.file(path, webOf("busybox:1", ""))
		h.file(path, webOf("busybox:2", ""))
		file, _ := h.loop.State.Applied(path)
		file.Format = 0
		file.Older[webKey] = slices.DeleteFunc(file.Older[webKey], objects.IsMark)
		if len(file.Older[webKey]) != 1 {
			t.Errorf("%d contents are older", len(file.Older[webKey]))
		}
		remember := func() {
			if err := h.loop.State.SetApplied(path, file); err != nil {
				t.Fatal(err)
			}
		}
		remember()
		h.file(path, webOf("busybox:1", ""))
		image("busybox:1")
		h.file(path, webOf("busybox:3", ""))
		remember() // as if this host had slept since
		h.file(path, webOf("busybox:1", ""))
		image("busybox:3")
	})
}
