package filesync_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// writeFile is like set, but can also write an empty file.
func writeFile(h *agenttest.GitHost, name, text string) {
	path := filepath.Join(h.Config.Manifests, name)
	h.Must(os.WriteFile(path, []byte(text), 0o600))
	modified := time.Now().Add(-time.Minute) // the real clock may not have advanced since the last write
	h.Must(os.Chtimes(path, modified, modified))
}

// manifestFiles are the texts of a directory, by file name.
type manifestFiles map[string]string

// replaceFiles makes the directory have these files besides base.yaml, and scans it.
func replaceFiles(h *agenttest.GitHost, files manifestFiles) {
	entries, err := os.ReadDir(h.Config.Manifests)
	h.Must(err)
	for _, entry := range entries {
		if _, stays := files[entry.Name()]; !stays && entry.Name() != "base.yaml" {
			h.Set(entry.Name(), "")
		}
	}
	for name, text := range files {
		writeFile(h, name, text)
	}
	scan(h)
}

func webImage(h *agenttest.GitHost) string {
	return h.DaemonSet("web").Spec.Template.Spec.Containers[0].Image
}

func expectWebImage(h *agenttest.GitHost, want string) {
	h.T.Helper()
	if got := webImage(h); got != want {
		h.T.Fatalf("the image is %s, want %s; events: %v", got, want, h.EventsOf("ManifestOutdated"))
	}
}

func TestARevertFollowsItsObject(t *testing.T) {
	good, bad, other := "---\n"+agenttest.WebOf("busybox:good", ""), "---\n"+agenttest.WebOf("busybox:bad", ""), configMapOf("other")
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
							h.Kill()
							h.Boot()
						}
						replaceFiles(h, files)
					}
					expectWebImage(h, "busybox:good")
				})
			})
		}
	}
}

// moveAround renames a file, and lets it be missing and empty. It calls check after each step.
func moveAround(h *agenttest.GitHost, text string, check func()) {
	for _, files := range []manifestFiles{{"b.yaml": text}, {}, {"b.yaml": text}, {"b.yaml": ""}, {"a.yaml": text, "b.yaml": text}} {
		replaceFiles(h, files)
		check()
	}
}

func TestAMovedFileUndoesNothing(t *testing.T) {
	first, second := agenttest.WebOf("busybox:1", ""), agenttest.WebOf("busybox:2", "")
	for name, change := range map[string]func(door, other *agenttest.GitHost){
		"set image": func(h, _ *agenttest.GitHost) {
			ds := h.DaemonSet("web").DeepCopy()
			ds.Spec.Template.Spec.Containers[0].Image = "busybox:3"
			_, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds})
			h.Must(err)
		},
		"apply of the earlier file": func(h, _ *agenttest.GitHost) { h.Apply(first) },
		"delete":                    func(h, _ *agenttest.GitHost) { h.DeleteWeb() },
		"a push to the other door": func(_, other *agenttest.GitHost) {
			replaceFiles(other, manifestFiles{"a.yaml": agenttest.WebOf("busybox:3", "")})
		},
		"a revert on the other door": func(_, other *agenttest.GitHost) {
			replaceFiles(other, manifestFiles{"b.yaml": first})
			expectWebImage(other, "busybox:1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withGitFleet(t, 2, func(t *testing.T, f *gitFleet) {
				h := f.doors[0]
				for _, text := range []string{first, second} {
					replaceFiles(h, manifestFiles{"a.yaml": text})
					replaceFiles(f.doors[1], manifestFiles{"a.yaml": text})
				}
				change(h, f.doors[1])
				f.Within(time.Minute, "the doors have the same objects", f.SameStores)
				want, _ := h.Loop.Store.Get(agenttest.WebKey)
				moveAround(h, second, func() {
					if got, _ := h.Loop.Store.Get(agenttest.WebKey); got.Version != want.Version {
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
			h.Fake.SetFail("image busybox:none", os.ErrNotExist)
		}
		h, config := f.doors[0], configMapOf("settings")+"---\n"
		good, bad := agenttest.WebRollingBack("web", "busybox:1"), agenttest.WebRollingBack("web", "busybox:none")
		replaceFiles(h, manifestFiles{"a.yaml": config + good})
		h.After(5 * time.Minute)
		replaceFiles(h, manifestFiles{"c.yaml": config + bad})
		f.Within(5*time.Minute, "the update is rolled back", func() bool { return webImage(h) == "busybox:1" })
		moveAround(h, config+bad, func() { expectWebImage(h, "busybox:1") })

		replaceFiles(h, manifestFiles{"d.yaml": config + good})
		if ds := h.DaemonSet("web"); revisionmeta.HasFailed(ds) {
			t.Errorf("the revert has not ended the failure: %v", ds.Annotations)
		}
	})
}
