//go:build upgrade

package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/agent/fleetlevel"
)

// A release without snapshots has not stored the contents of its revisions. An undo to such a revision must say so.
func TestUndoToARevisionFromBeforeTheUpgrade(t *testing.T) {
	const unknown = "contents of ConfigMap undone cannot be restored"
	all, this := releases(t), thisSource(t)
	old := all[slices.IndexFunc(all, func(b build) bool { return b.has(fleetlevel.Level7) && !b.has(fleetlevel.Level8) })].built(t)
	t.Parallel()
	f := newFleet(t, old)
	f.raiseToOwnLevel()
	door := f.Hosts[0]
	f.apply(door, others)
	for step := range 2 {
		f.apply(door, configMap("undone", step))
		f.apply(door, daemon{name: "undone", annotations: `picket.io/restart-on-config: "true"`, spec: "hostNetwork: true", step: step, value: step}.String())
		f.Run(door, "", "rollout", "status", "daemonset/undone", "--timeout=60s")
	}
	for _, h := range f.Hosts {
		f.install(h, this)
	}
	f.Run(door, "", "finish-upgrade")
	f.sameEverywhere()

	out, err := door.Picket(t.Context(), "rollout", "undo", "daemonset/undone").CombinedOutput()
	if err != nil || !strings.Contains(string(out), unknown) {
		t.Fatalf("the undo prints %q: %v", out, err)
	}
	f.Run(door, "", "rollout", "status", "daemonset/undone", "--timeout=60s")
	for _, h := range f.Hosts {
		f.Until(h.Name+" does not report the contents", func() bool {
			status, err := f.Try(h, "", "status")
			return err != nil && strings.Contains(status, unknown) && !strings.Contains(status, "Secret")
		})
	}

	f.apply(door, configMap("undone", 0))
	f.Eventually("the advice does not help", func() error {
		if _, err := f.Try(door, "", "status"); err != nil {
			return err
		}
		if values := mountedValues(f.processes()); !slices.Equal(values, []string{"0", "0", "0"}) {
			return fmt.Errorf("the containers have the values %q", values)
		}
		return nil
	})
}
