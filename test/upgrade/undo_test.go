//go:build upgrade

package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// deployTwoRevisions prepares checkUndoLacksContents.
func (f *fleet) deployTwoRevisions() {
	f.T.Helper()
	door := f.Hosts[0]
	for step := range 2 {
		if step > 0 {
			time.Sleep(time.Second) // the time of a revision has whole seconds, so a change in its second counts as a part of it
		}
		f.apply(door, configMap("undone", step))
		f.apply(door, daemon{name: "undone", annotations: `picket.io/restart-on-config: "true"`, spec: "hostNetwork: true", step: step, value: step}.String())
		f.Run(door, "", "rollout", "status", "daemonset/undone", "--timeout=60s")
	}
}

// checkUndoLacksContents expects a fleet that was upgraded from a release without snapshots, which has not stored the contents of its
// revisions. An undo to such a revision must say so.
func (f *fleet) checkUndoLacksContents() {
	const unknown = "contents of ConfigMap undone cannot be restored"
	t, door := f.T, f.Hosts[0]
	t.Helper()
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
