package workload

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func TestAPodRestartsBeforeANewSecretReachesIt(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "ss", func(f *shapedFleet) {
		before := f.containers()
		f.change(protectionStory{password: "crash-40s", withdrawsSecret: true})
		f.tickFor(10)
		waiting := f.selected[0]
		if f.containers()[0] != before[0] {
			waiting = f.selected[1]
		}

		waiting.Kill()
		waiting.Boot()
		f.tickFor(10)
		if password := f.passwordOn(waiting); password != "" {
			f.T.Errorf("after a restart of picketd, the running pod has the password %q, which is on trial", password)
		}

		waiting.PowerCut()
		f.Must(forgetMountedSecrets(waiting))
		waiting.Boot()
		f.tickFor(15)
		if password := f.passwordOn(waiting); password != "crash-40s" {
			f.T.Errorf("after a reboot, the pod has the password %q", password)
		}
	})
}

func TestAnUndoAcrossARotationSkipsTheWaves(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for name, c := range map[string]struct {
		shape       string
		secretFirst bool // a pipeline creates the Secret in a step of its own, so it has a revision
		pause       int  // seconds before the undo
	}{
		"one host":      {shape: "s"},
		"at once":       {shape: "sss"},
		"later":         {shape: "sss", pause: 15},
		"a host is off": {shape: "sssS", pause: 15},
		"two steps":     {shape: "sss", secretFirst: true},
	} {
		t.Run(name, func(t *testing.T) {
			withShape(t, c.shape, func(f *shapedFleet) {
				if c.secretFirst {
					f.change(protectionStory{password: "2", withdrawsSecret: true})
					f.tickFor(10)
				}
				f.change(protectionStory{image: "2", password: "2", withdrawsSecret: !c.secretFirst})
				f.Must(f.awaitVerdict())
				f.tickFor(c.pause)

				f.undoTo(1)
				f.tickFor(40) // a canary soaks for longer
				if !report.IsDoneWhereReachable(f.door.DaemonSet("web"), false) && !f.door.RolledOut() {
					f.T.Errorf("the undo waits: %s", f.door.Why().Rollout.Message)
				}
				if n := f.countHostsWith("2"); n != len(f.selected) {
					f.T.Errorf("%d hosts have the new password", n)
				}
				if problem := report.ConditionOf(f.door.DaemonSet("web"), reasons.ConfigOutdated).Message; problem != "" {
					f.T.Errorf("the user has replaced the Secret, but reads: %s", problem)
				}
				f.expectRestoredInHistory()
			})
		})
	}
}

func TestAnUndoKeepsANewSecretOnTheCanary(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "sss", func(f *shapedFleet) {
		f.change(protectionStory{image: "2", password: "crash-40s", withdrawsSecret: true})
		f.tickFor(15)

		f.undoTo(1)
		if revisions := f.door.Entries()[agenttest.Web].Revisions; revisionmeta.WasAvailable(revisions[len(revisions)-1]) {
			f.T.Error("the password on trial counts as good, so a later rollback would return to it")
		}
		if f.awaitVerdict() == nil {
			f.T.Error("the update with the bad password has succeeded")
		}
		if n := f.countHostsWith(""); n != 2 {
			f.T.Errorf("%d hosts have kept their password", n)
		}
	})
}

// A hook of Helm may create a Secret with new data in each release.
func TestABadTemplateBesideARotationIsRolledBack(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, shape := range []string{"s", "sss", "sssS"} {
		for _, image := range []string{"crash-0s", "none", "unhealthy"} {
			t.Run(shape+" "+image, func(t *testing.T) {
				withShape(t, shape, func(f *shapedFleet) {
					f.expect(protectionStory{image: image, password: "2", withdrawsSecret: true, outcome: history.RolledBack})

					f.change(protectionStory{image: "2", password: "2"})
					f.Must(f.awaitVerdict())
					if n := f.countHostsWith("2"); n != len(f.selected) {
						f.T.Errorf("after the correction, %d hosts have the new password", n)
					}
				})
			})
		}
	}
}

func TestARevertAfterARollbackAcrossARotationRestartsNothing(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	withShape(t, "sss", func(f *shapedFleet) {
		f.expect(protectionStory{image: "crash-0s", password: "2", withdrawsSecret: true, outcome: history.RolledBack})
		f.expectRestoredInHistory()
		f.tickFor(400)
		if n := f.countHostsWith("2"); n != 3 {
			f.T.Fatalf("after the rollback, %d hosts have the new password: %s", n, f.door.Why().Rollout.Message)
		}

		before := f.containers()
		f.change(protectionStory{password: "2"})
		f.Must(f.awaitVerdict())
		if after := f.containers(); !slices.Equal(after, before) {
			f.T.Errorf("the containers were %q, and are %q", before, after)
		}
	})
}

func TestABadNewSecretStaysOnTheCanary(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	for _, story := range []protectionStory{
		{image: "1", password: "crash-0s"},
		{image: "1", password: "unhealthy"},
		{image: "2", password: "crash-0s"},
		{image: "2", password: "crash-40s"},
		{image: "2", password: "unhealthy"},
	} {
		t.Run(story.password+" with image "+story.image, func(t *testing.T) {
			withShape(t, "sss", func(f *shapedFleet) {
				before := f.containers()
				story.withdrawsSecret = true
				f.change(story)
				f.tickFor(900)
				untouched := slices.DeleteFunc(f.containers(), func(id string) bool { return !slices.Contains(before, id) })
				if len(untouched) != 2 || f.countHostsWith("") != 2 {
					f.T.Errorf("%d hosts have kept their pod, and %d their password", len(untouched), f.countHostsWith(""))
				}
				if f.awaitVerdict() == nil {
					f.T.Error("the update has succeeded")
				}

				f.Must(f.door.WithdrawSecret("login"))
				f.change(protectionStory{image: "2", password: "3"})
				f.Must(f.awaitVerdict())
				if n := f.countHostsWith("3"); n != 3 {
					f.T.Errorf("after the correction, %d hosts have the new password", n)
				}
			})
		})
	}
}

// A host applies a Secret before the revisions of the same transaction, and pods may read it in between.
func TestARevisionListsAWithdrawnSecretAtOnce(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.SecretOf("used", "one") + "\n---\n" + agenttest.WebWithSecret("busybox:1"))
		f.door.After(time.Minute)
		f.Must(f.door.WithdrawSecret("used"))
		f.door.After(10 * time.Second)

		revisions := f.door.Entries()[agenttest.Web].Revisions
		if _, isListed := revisionmeta.ContentsOf(revisions[0])["secret:used"]; !isListed || len(revisions) != 1 {
			t.Errorf("the first of %d revisions has the contents %v", len(revisions), revisionmeta.ContentsOf(revisions[0]))
		}
	})
}

func (f *shapedFleet) expectRestoredInHistory() {
	list, err := f.door.Loop.Changelog.List(f.T.Context())
	f.Must(err)
	isRestore := func(c history.Change) bool {
		return strings.HasPrefix(strings.Join(c.Changed, ""), "restored revision ")
	}
	if !slices.ContainsFunc(list.Changes, isRestore) {
		f.T.Error("the history names no restored revision")
	}
}

func (f *shapedFleet) countHostsWith(password string) (n int) {
	for _, h := range f.selected {
		if len(h.Running()) > 0 && f.passwordOn(h) == password {
			n++
		}
	}
	return n
}

func (f *shapedFleet) undoTo(revision int64) {
	target := f.door.Entries()[agenttest.Web].Revisions[revision-1]
	sets := f.Client(f.door, pki.Admin).AppsV1().DaemonSets("default")
	_, err := sets.Patch(f.T.Context(), "web", types.StrategicMergePatchType, target.Data.Raw, metav1.PatchOptions{})
	f.Must(err)
}

func TestARotationKeepsTheEarlierContentsOfOtherSecrets(t *testing.T) {
	release := func(version string) string {
		return agenttest.SecretOf("used", "v"+version) + "\n---\n" + agenttest.SecretOf("config", "v"+version) + `
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      hostNetwork: true
      containers: [{name: web, image: "busybox:` + version + `", envFrom: [{secretRef: {name: used}}, {secretRef: {name: config}}]}]
`
	}
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		configOfFirstRevision := func() string {
			return revisionmeta.ContentsOf(f.door.Entries()[agenttest.Web].Revisions[0])["secret:config"]
		}
		f.install(release("1"))
		f.door.After(time.Minute)
		good := configOfFirstRevision()

		f.Must(f.door.WithdrawSecret("used"))
		f.door.Apply(release("2"))
		f.awaitImage("busybox:2")
		f.door.After(30 * time.Second)
		if now := configOfFirstRevision(); good == "" || now != good {
			t.Errorf("while the pods are watched, a rollback would restore %q instead of %q", now, good)
		}
	})
}

func (f *shapedFleet) tickFor(seconds int) {
	for range seconds {
		f.tick()
	}
}

// passwordOn returns the mounted password of the host's running container.
func (f *shapedFleet) passwordOn(h *agenttest.FleetHost) string {
	for _, c := range h.Running() {
		for _, m := range h.Fake.Config(c.ID).Mounts {
			if m.Destination == "/login" {
				password, err := os.ReadFile(filepath.Join(m.Source, "password"))
				f.Must(err)
				return string(password)
			}
		}
	}
	f.T.Fatalf("no container runs on %s", h.Config.Node.Name)
	return ""
}

// forgetMountedSecrets empties the volumes that a real host keeps in memory.
func forgetMountedSecrets(h *agenttest.FleetHost) error {
	files, err := filepath.Glob(filepath.Join(h.Dir, "pods/*/volumes/login/*"))
	if len(files) == 0 {
		return errors.Join(err, errors.New("the host has no mounted Secret"))
	}
	for _, file := range files {
		err = errors.Join(err, os.RemoveAll(file))
	}
	return err
}
