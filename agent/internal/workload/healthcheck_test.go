package workload

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/runtime"
)

// The new image has a HEALTHCHECK of 10 seconds and 3 retries, which fails for a time after the start of the canary.
func TestACanaryFailsWhenDockerWouldCallItUnhealthy(t *testing.T) {
	const second, never, always = time.Second, time.Duration(0), time.Hour
	for name, test := range map[string]struct {
		settings       string
		from, until    time.Duration
		rolledBackFrom time.Duration
	}{
		"never healthy":              {until: always, rolledBackFrom: 30 * second},
		"healthy just in time":       {until: 29 * second, rolledBackFrom: never},
		"unhealthy during the soak":  {from: 45 * second, until: always, rolledBackFrom: 79 * second}, // old pods get 10 s to fail too
		"two failures in the soak":   {from: 45 * second, until: 65 * second, rolledBackFrom: never},
		"slow, with a start period":  {settings: "start-period=2m", until: 130 * second, rolledBackFrom: never},
		"longer than a start period": {settings: "start-period=1m", until: always, rolledBackFrom: 80 * second},
		"with more retries":          {settings: "retries=6", until: always, rolledBackFrom: 60 * second},
		"without the check":          {settings: "none", until: always, rolledBackFrom: never},
	} {
		t.Run(name, func(t *testing.T) {
			withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
				f.install(agenttest.WebLikeDocker("busybox:1", ""))
				canary, began := f.Named("host-03"), time.Now()
				canary.Fake.SetHealthCheck("docker.io/library/busybox:2", runtime.HealthCheck{
					Command: []string{"check"}, Schedule: runtime.HealthSchedule{Interval: 10 * time.Second},
				})
				canary.Fake.SetExec(func(_ string, e runtime.ExecConfig) (int, error) {
					if age := time.Since(began); age < test.from || age >= test.until {
						return 0, nil
					}
					fmt.Fprint(e.Stdout, "wrong password s3cret")
					return 1, nil
				})

				annotation := ""
				if test.settings != "" {
					annotation = "picket.io/healthcheck: " + test.settings
				}
				f.door.Apply(agenttest.WebLikeDocker("busybox:2", annotation))
				if test.rolledBackFrom == never {
					f.awaitImage("busybox:2")
					return
				}

				f.Within(test.rolledBackFrom, "the warning", func() bool {
					outlook := statusof.DaemonSet(f.door.DaemonSet("web").Status, failure.ConditionAtRisk)
					return test.from > 0 || strings.Contains(outlook.Message, "when its health check has used up its retries")
				})
				f.Within(test.rolledBackFrom+5*second-time.Since(began), "the rollback", func() bool { return revisionmeta.HasFailed(f.door.DaemonSet("web")) })
				if took := time.Since(began); took < test.rolledBackFrom {
					t.Errorf("the update has failed after only %s", took)
				}
				f.Within(time.Minute, "the old image is back", func() bool { return allRunImage(f.Fleet, "busybox:1") })
				if cause := f.door.Why().Failure.String(); !strings.Contains(cause, "--no-healthcheck") || strings.Contains(cause, "s3cret") {
					t.Errorf("the stored cause is %q", cause)
				}
			})
		})
	}
}
