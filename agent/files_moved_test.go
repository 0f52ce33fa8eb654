package agent

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// writeFile is like set, but can also write an empty file.
func (h *gitHost) writeFile(name, text string) {
	path := filepath.Join(h.cfg.Manifests, name)
	h.must(os.WriteFile(path, []byte(text), 0o600))
	modified := time.Now().Add(-time.Minute) // the real clock may not have advanced since the last write
	h.must(os.Chtimes(path, modified, modified))
}

// manifestFiles are the texts of a directory, by file name.
type manifestFiles map[string]string

// replaceFiles makes the directory have these files besides base.yaml, and scans it.
func (h *gitHost) replaceFiles(files manifestFiles) {
	entries, err := os.ReadDir(h.cfg.Manifests)
	h.must(err)
	for _, entry := range entries {
		if _, stays := files[entry.Name()]; !stays && entry.Name() != "base.yaml" {
			h.set(entry.Name(), "")
		}
	}
	for name, text := range files {
		h.writeFile(name, text)
	}
	h.scan()
}

func (h *gitHost) webImage() string { return h.daemonSet("web").Spec.Template.Spec.Containers[0].Image }

func (h *gitHost) expectWebImage(want string) {
	h.t.Helper()
	if got := h.webImage(); got != want {
		h.t.Fatalf("the image is %s, want %s; events: %v", got, want, h.eventsOf("ManifestOutdated"))
	}
}

func TestARevertFollowsItsObject(t *testing.T) {
	good, bad, other := "---\n"+webOf("busybox:good", ""), "---\n"+webOf("busybox:bad", ""), configMapOf("other")
	for name, steps := range map[string][]manifestFiles{
		"renamed":                  {{"a.yaml": good}, {"b.yaml": bad}, {"a.yaml": good}},
		"renamed by the revert":    {{"a.yaml": good}, {"a.yaml": bad}, {"b.yaml": good}},
		"missing":                  {{"a.yaml": good}, {"a.yaml": bad}, {}, {}, {"a.yaml": good}},
		"empty":                    {{"a.yaml": good}, {"a.yaml": bad}, {"a.yaml": ""}, {"a.yaml": good}},
		"split":                    {{"a.yaml": good + other}, {"a.yaml": other, "b.yaml": bad}, {"a.yaml": good + other}},
		"merged":                   {{"a.yaml": other, "b.yaml": good}, {"a.yaml": other + bad}, {"a.yaml": other, "b.yaml": good}},
		"moved to an earlier file": {{"b.yaml": good + other}, {"b.yaml": bad + other}, {"a.yaml": good, "b.yaml": other}},
		"moved from an invalid file": {
			{"a.yaml": good}, {"a.yaml": "kind: [", "b.yaml": bad}, {"a.yaml": good},
		},
		"one of two copies is left": {
			{"a.yaml": good, "b.yaml": good}, {"a.yaml": bad, "b.yaml": bad}, {"b.yaml": bad}, {"b.yaml": good},
		},
	} {
		for suffix, restarts := range map[string]bool{"": false, ", with restarts": true} {
			t.Run(name+suffix, func(t *testing.T) {
				withGitFleet(t, 1, func(_ *testing.T, f *gitFleet) {
					h := f.doors[0]
					for _, files := range steps {
						if restarts {
							h.kill()
							h.boot()
						}
						h.replaceFiles(files)
					}
					h.expectWebImage("busybox:good")
				})
			})
		}
	}
}

// moveAround renames a file, and lets it be missing and empty. It calls check after each step.
func (h *gitHost) moveAround(text string, check func()) {
	for _, files := range []manifestFiles{{"b.yaml": text}, {}, {"b.yaml": text}, {"b.yaml": ""}, {"a.yaml": text, "b.yaml": text}} {
		h.replaceFiles(files)
		check()
	}
}

func TestAMovedFileUndoesNothing(t *testing.T) {
	first, second := webOf("busybox:1", ""), webOf("busybox:2", "")
	for name, change := range map[string]func(door, other *gitHost){
		"set image": func(h, _ *gitHost) {
			ds := h.daemonSet("web").DeepCopy()
			ds.Spec.Template.Spec.Containers[0].Image = "busybox:3"
			_, err := h.write(api.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds})
			h.must(err)
		},
		"apply of the earlier file": func(h, _ *gitHost) { h.apply(first) },
		"delete":                    func(h, _ *gitHost) { h.deleteWeb() },
		"a push to the other door":  func(_, other *gitHost) { other.replaceFiles(manifestFiles{"a.yaml": webOf("busybox:3", "")}) },
		"a revert on the other door": func(_, other *gitHost) {
			other.replaceFiles(manifestFiles{"b.yaml": first})
			other.expectWebImage("busybox:1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withGitFleet(t, 2, func(t *testing.T, f *gitFleet) {
				h := f.doors[0]
				for _, text := range []string{first, second} {
					h.replaceFiles(manifestFiles{"a.yaml": text})
					f.doors[1].replaceFiles(manifestFiles{"a.yaml": text})
				}
				change(h, f.doors[1])
				f.within(time.Minute, "the doors have the same objects", f.sameStores)
				want, _ := h.loop.Store.Get(webKey)
				h.moveAround(second, func() {
					if got, _ := h.loop.Store.Get(webKey); got.Version != want.Version {
						t.Fatalf("%s has written the DaemonSet", got.Author)
					}
				})
			})
		})
	}
}

func TestAMovedFileDoesNotRetryARollback(t *testing.T) {
	longtest.SkipIfShort(t)
	withGitFleet(t, 2, func(t *testing.T, f *gitFleet) {
		for _, h := range f.doors {
			h.fake.SetFail("image busybox:none", os.ErrNotExist)
		}
		h, config := f.doors[0], configMapOf("settings")+"---\n"
		good, bad := webRollingBack("web", "busybox:1"), webRollingBack("web", "busybox:none")
		h.replaceFiles(manifestFiles{"a.yaml": config + good})
		h.after(5 * time.Minute)
		h.replaceFiles(manifestFiles{"c.yaml": config + bad})
		f.within(5*time.Minute, "the update is rolled back", func() bool { return h.webImage() == "busybox:1" })
		h.moveAround(config+bad, func() { h.expectWebImage("busybox:1") })

		h.replaceFiles(manifestFiles{"d.yaml": config + good})
		if ds := h.daemonSet("web"); revisionmeta.HasFailed(ds) {
			t.Errorf("the revert has not ended the failure: %v", ds.Annotations)
		}
	})
}
