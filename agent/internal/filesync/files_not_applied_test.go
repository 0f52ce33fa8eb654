package filesync_test

import (
	"crypto/sha256"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest"
)

// All hosts hear which files are not in force, and why, until they are or are gone.
func TestFilesThatAreNotInForce(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		files := filesync.NewConsumer(h.Loop.FileSync)
		dir := t.TempDir()
		path, late := filepath.Join(dir, "web.yaml"), filepath.Join(dir, "late.yaml")
		apply := func(path, text string) {
			t.Helper()
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			if err := files.Apply(t.Context(), manifest.FileChange{Path: path, Hash: sha256.Sum256([]byte(text)), File: manifest.File{Objects: h.Objects(text)}}); err != nil {
				t.Fatal(err)
			}
		}
		told := func(what string, want ...string) {
			t.Helper()
			h.Quiet()
			message := agenttest.ConditionOf(h.Node(), manifest.ConditionOutdated).Message
			for _, text := range want {
				if !strings.Contains(message, text) {
					t.Errorf("%s: %q is told, without %q", what, message, text)
				}
			}
			if len(want) == 0 && message != "" {
				t.Errorf("%s: %q is told", what, message)
			}
		}
		setImage := func(image string) {
			t.Helper()
			ds := h.DaemonSet("web").DeepCopy()
			ds.Spec.Template.Spec.Containers[0].Image = image
			if _, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds}); err != nil {
				t.Fatal(err)
			}
		}

		apply(path, agenttest.WebOf("busybox:1", ""))
		if err := h.Label("team", "a"); err != nil {
			t.Fatal(err)
		}
		h.After(filesync.OutdatedAfter)
		files.Keep([]string{path})
		told("a label is added")
		setImage("busybox:2")
		files.Keep([]string{path})
		told("the image has just been changed")
		h.After(filesync.OutdatedAfter)
		files.Keep([]string{path})
		told("the image was changed", "web.yaml: daemonset/default/web was changed by tester at ")
		setImage("busybox:1")
		files.Keep([]string{path})
		told("the image is the file's again")

		apply(path, agenttest.WebOf("busybox:3", ""))
		h.ForgetFiles()
		apply(late, agenttest.WebOf("busybox:1", ""))
		told("a file comes late", "late.yaml: daemonset/default/web was replaced by file:"+path)
		apply(late, agenttest.WebOf("busybox:3", ""))
		apply(path, agenttest.WebOf("busybox:3", ""))
		told("it is corrected")

		h.DeleteWeb()
		h.After(3 * time.Second)
		files = filesync.NewConsumer(h.Loop.FileSync) // the agent was restarted, the files are on disk
		files.Keep([]string{late, path})
		told("the DaemonSet was deleted", "web.yaml: daemonset/default/web was deleted by tester at ", "late.yaml: ", "picket apply -f "+late)
		files.Keep([]string{late})
		told("one file is gone", "late.yaml: ")
		files.Keep(nil)
		told("no file is left")

		large := func(value string) string { // too large for the annotation
			return "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: large}\ndata:\n  x: " + strings.Repeat(value, 300<<10) + "\n"
		}
		apply(path, large("a"))
		apply(path, large("b"))
		h.ForgetFiles()
		apply(late, large("a"))
		told("a large file comes late", "late.yaml: configmap/default/large was replaced by ")
	})
}
