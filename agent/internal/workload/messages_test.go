package workload

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
)

func TestAConfigMapThatKeepsChangingIsADelay(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		change := func(value int) string {
			return fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: used}\ndata: {key: '%d'}\n", value)
		}
		web := strings.Replace(agenttest.WebOf("busybox:1", ""), "hostNetwork", "volumes: [{name: v, configMap: {name: used}}]\n      hostNetwork", 1)
		f.install(change(0) + "---\n" + web)
		for n := 1; n <= 6; n++ {
			f.door.Apply(change(1 + n%2))
			f.door.After(time.Minute)
			problems := f.door.FleetStatus().Problems
			isDelay := slices.ContainsFunc(problems, func(p report.Problem) bool {
				return p.Reason == reasons.Delayed && strings.Contains(p.Message, "ConfigMap used") && strings.Contains(p.Command, "promote")
			})
			if isDelay != (n >= 4) {
				t.Errorf("after %d changes, the problems are %+v", n, problems)
			}
		}
		f.Within(10*time.Minute, "the last change reaches all hosts", func() bool { return f.door.FleetStatus().OK })
	})
}

func TestARollbackDoesNotCallItsPodsUpdated(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.WebOf("busybox:1", ""))
		f.door.Apply(agenttest.WebOf("busybox:2", ""))
		canary := f.Named("host-03")
		f.Within(5*time.Minute, "the rollback is complete", func() bool {
			if running := canary.Running(); len(running) > 0 && canary.Runs("busybox:2") {
				canary.Fake.Exit(running[0].ID, 2)
			}
			r := f.door.Why().Rollout
			if r.State == reasons.RolledBack && strings.Contains(r.Message, "are updated") {
				t.Fatal(r.Message)
			}
			return strings.Contains(r.Message, "4 of 4 pods have the restored revision")
		})
	})
}
