package workload

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// webAnnotatedWith returns the DaemonSet web with one annotation of its template.
func webAnnotatedWith(key, value string) string {
	const labels = "metadata: {labels: {app: web}"
	return strings.Replace(agenttest.WebOf("busybox:1", ""), labels, labels+", annotations: {"+key+": '"+value+"'}", 1)
}

const overrideOfAllHosts = `[{nodes: "!none", spec: {containers: [{name: web, image: "busybox:2"}]}}]`

// storeIgnoredAsOverrides renames the annotation example.com/ignored of web in the store, without validation.
func storeIgnoredAsOverrides(h *agenttest.FleetHost) {
	h.T.Helper()
	if err := h.Do(func() error {
		o, _ := h.Loop.Store.Get(objects.Key(manifest.Ref{Kind: manifest.KindDaemonSet, Namespace: "default", Name: "web"}))
		body := bytes.ReplaceAll(o.Body, []byte("example.com/ignored"), []byte("picket.io/overrides"))
		return h.Loop.Registry.Commit([]cluster.Write{{Key: o.Key, Body: body, Hash: [32]byte{1}, Author: "ana", Seen: true}})
	}); err != nil {
		h.T.Fatal(err)
	}
}

// An earlier release has stored the annotation without validation, and has created the pods from the template alone.
func TestOverridesStoredByAnEarlierRelease(t *testing.T) {
	for value, want := range map[string]string{overrideOfAllHosts: "", "- nodes": "InvalidOverrides"} {
		agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
			one := f.Hosts[0]
			one.Apply(webAnnotatedWith("example.com/ignored", value))
			f.Within(time.Minute, "web runs", func() bool { return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.WebReady(2, 2) }) })
			ids := func() string { return one.Running()[0].ID + " " + f.Hosts[1].Running()[0].ID }
			before := ids()
			storeIgnoredAsOverrides(one)
			f.Hosts[1].Becomes(fleetlevel.Known)
			time.Sleep(time.Minute)
			level := one.Levels()
			var reasons []string
			for _, p := range report.Build(report.Input{Level: &level, DaemonSets: []report.DaemonSet{{DaemonSet: one.DaemonSet("web")}}}).Problems {
				reasons = append(reasons, p.Reason)
			}
			if got := strings.Join(reasons, " "); got != want {
				t.Errorf("picket status reports %q, want %q", got, want)
			}
			if value == overrideOfAllHosts { // writes that keep the template are accepted
				one.Apply(strings.Replace(webAnnotatedWith("picket.io/overrides", value), "{name: web}", "{name: web, labels: {a: b}}", 1))
			}
			time.Sleep(time.Minute)
			if now := ids(); now != before {
				t.Errorf("the containers %s were replaced by %s", before, now)
			}
		})
	}
}

func TestUnusedZoneIsNotAChangeOfLabels(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(webAnnotatedWith("picket.io/overrides", overrideOfAllHosts))
		h.After(time.Minute)
		h.LabelNode(map[string]string{"topology.kubernetes.io/zone": "z1"})
		if h.After(time.Minute); h.Entries()[agenttest.Web].OwnStatus.LabelsChanged {
			t.Error("the pod is reported, although it lacks only the zone")
		}
		h.LabelNode(map[string]string{"none": "true"})
		if h.After(time.Minute); !h.Entries()[agenttest.Web].OwnStatus.LabelsChanged {
			t.Error("the pod is not reported, although its override no longer matches")
		}
	})
}

// secretForRole is web with the Secret other in an override for one selector.
func secretForRole(annotations, selector string) string {
	return agenttest.VariedWeb("busybox:1", annotations, agenttest.OverrideOf(selector, "envFrom: [{secretRef: {name: other}}]"))
}

func TestSecretMovedIntoAnOverride(t *testing.T) {
	longtest.SkipIfShort(t)
	const role = "node-restriction.kubernetes.io/role"
	rotated := strings.ReplaceAll(agenttest.OtherLogin, "abracadabra", "rotated")
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, plain, db := f.Hosts[0], f.Hosts[2], f.Hosts[3]
		onDelete := func(text string) string {
			return strings.Replace(text, "\nspec:\n", "\nspec:\n  updateStrategy: {type: OnDelete}\n", 1)
		}
		labelHost(f, "host-04", role, "db")
		door.Apply(agenttest.OtherLogin + "\n---\n" + onDelete(secretForRole("", "!none")))
		awaitWeb(f, "web runs", func() bool { return true })
		door.Apply(onDelete(secretForRole("", role+"=db")))
		door.After(time.Minute)
		door.Apply(rotated)
		door.After(5 * time.Minute)
		plain.CrashContainer("web")
		db.CrashContainer("web")
		door.After(time.Minute)
		expectContainer(plain.Host, "on a host that is no longer selected", "busybox:1", "password=abracadabra")
		expectContainer(db.Host, "on the selected host", "busybox:1", "password=rotated")
	})
	for _, annotations := range []string{"", `picket.io/restart-on-config: "true"`} {
		agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
			door, plain := f.Hosts[0], f.Hosts[2]
			labelHost(f, "host-04", role, "db")
			door.Apply(agenttest.OtherLogin + "\n---\n" + secretForRole(annotations, "!none"))
			awaitWeb(f, "web runs", func() bool { return true })
			door.Apply(secretForRole(annotations, role+"=db") + "\n---\n" + rotated)
			awaitWeb(f, "the rollout has finished with {"+annotations+"}", func() bool { return plain.Own().Override == 0 })
		})
	}
}

func TestRotationAfterARestrictedLabelHasChanged(t *testing.T) {
	longtest.SkipIfShort(t)
	const role, restarts = "node-restriction.kubernetes.io/role", `picket.io/restart-on-config: "true"`
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, former, db := f.Hosts[0], f.Hosts[2], f.Hosts[3]
		labelHost(f, "host-03", role, "db")
		labelHost(f, "host-04", role, "db")
		door.Apply(agenttest.OtherLogin + "\n---\n" + secretForRole(restarts, role+"=db"))
		awaitWeb(f, "web runs", func() bool { return true })
		labelHost(f, "host-03", role, "none")
		door.After(5 * time.Minute)
		former.CrashContainer("web")
		door.After(time.Minute)
		expectContainer(former.Host, "after the label has changed", "busybox:1", "password=abracadabra")

		door.Apply(secretForRole(restarts+`, picket.io/paused: "true"`, role+"=db") + "\n---\n" + strings.ReplaceAll(agenttest.OtherLogin, "abracadabra", "rotated"))
		door.After(time.Minute)
		if expectContainer(former.Host, "before its turn", "busybox:1", "password=abracadabra"); !former.HasSecret("other") {
			t.Error("host-03 has dropped the Secret of its running pod")
		}

		door.Apply(secretForRole(restarts+`, picket.io/paused: "false"`, role+"=db"))
		awaitWeb(f, "the rollout has finished", func() bool { return former.Own().Override == 0 && db.Own().Updated })
		door.After(time.Minute)
		if expectContainer(db.Host, "on the selected host", "busybox:1", "password=rotated"); former.HasSecret("other") {
			t.Error("host-03 still has the Secret")
		}
	})
}
