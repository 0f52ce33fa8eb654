package filesync_test

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/prune"
)

func TestPruneRespectsANewOwner(t *testing.T) {
	adoptWithHelm3 := func(h *agenttest.GitHost) { // its patch leaves the last-applied annotation alone
		ds := h.DaemonSet("web").DeepCopy()
		metav1.SetMetaDataAnnotation(&ds.ObjectMeta, "meta.helm.sh/release-name", "shop")
		_, err := h.Write(cache.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: ds})
		h.Must(err)
	}
	for name, adopt := range map[string]func(*agenttest.GitHost){
		"Helm 3":                   adoptWithHelm3,
		"apply of a new manifest":  func(h *agenttest.GitHost) { h.Apply(strings.Replace(webWith("settings"), "web:1", "web:3", 1)) },
		"apply of an earlier file": func(h *agenttest.GitHost) { h.Apply(webWith("settings")) },
	} {
		for _, removedFirst := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, file removed first: %t", name, removedFirst), func(t *testing.T) {
				withGitFleet(t, 1, func(_ *testing.T, f *gitFleet) {
					f.put("web.yaml", strings.Replace(webFile, "web:1", "web:2", 1))
					if removedFirst {
						f.put("web.yaml", "")
					}
					if adopt(f.doors[0]); !removedFirst {
						f.put("web.yaml", "")
					}
					expect(f.doors[0], prune.Request{}, "settings:InUse web:ChangedByHand")
				})
			})
		}
	}
}

func TestPruneAfterARevertedFile(t *testing.T) {
	withGitFleet(t, 2, func(_ *testing.T, f *gitFleet) {
		for _, text := range []string{strings.Replace(webFile, "web:1", "web:2", 1), webFile, ""} {
			f.put("web.yaml", text)
		}
		expect(f.doors[0], prune.Request{}, "settings web")
	})
}
