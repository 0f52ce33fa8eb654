//go:build realhost

package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/picketd/picket/test/e2e/daemontest"
)

// While a new certificate waits for its promotion, `status` fails only if the certificate that the other pods use expires within a week.
func TestRealCertificateInUseExpires(t *testing.T) {
	t.Parallel()
	f := newProtectedFleet(t, 3)

	// The exit code of status describes the whole fleet, so the cases run one after the other.
	daemontest.New(f, "valid").Subtest(t, func(d *daemontest.Daemon) {
		holdRenewal(d, daemontest.Year)
		time.Sleep(daemontest.QuietTime) // a wrong problem would appear now
		awaitExpiryProblem(d, false)
	})

	daemontest.New(f, "expiring").Subtest(t, func(d *daemontest.Daemon) {
		door := d.Hosts[0]
		holdRenewal(d, 3*24*time.Hour)
		awaitExpiryProblem(d, true)

		d.Run(door, "", "rollout", "promote", "ds/"+d.Name)
		d.AwaitRunning(d.Payload, d.Hosts...)
		awaitExpiryProblem(d, false)
	})
}

// holdRenewal deploys a certificate with a lifetime, and then a certificate for a year, which waits on the canary for a promotion.
func holdRenewal(d *daemontest.Daemon, lifetime time.Duration) {
	d.T.Helper()
	door := d.Hosts[0]
	d.IssueCertificate(lifetime)
	d.Deploy(door)
	d.Annotations["picket.io/wave-soak"] = "Hold, 2s"
	d.Deploy(door)

	d.IssueCertificate(daemontest.Year)
	d.Password = "renewed"
	d.Run(door, d.Secret(), "apply", "-f", "-")
	d.AwaitRunning(d.Payload, daemontest.Canary(d.Fleet))
	d.AwaitState(door, "Held")
}

// awaitExpiryProblem waits until `status` on both doors fails because of the certificate or, if no problem is wanted, succeeds.
func awaitExpiryProblem(d *daemontest.Daemon, wantProblem bool) {
	d.T.Helper()
	wantCode := 0
	if wantProblem {
		wantCode = 1
	}

	for _, door := range d.Hosts[:2] {
		d.Eventually(fmt.Sprintf("status on %s exits with code %d", door.Name, wantCode), func() error {
			var status statusOutput
			if err := d.Query(door, &status, "status"); err != nil {
				return err
			}
			hasProblem := slices.ContainsFunc(status.Problems, func(p statusProblem) bool { return p.Reason == "CertificateInUseExpires" })

			result := d.Picket(door, "", "status")
			if hasProblem != wantProblem || result.Code != wantCode {
				return fmt.Errorf("the problems are %+v, with %s", status.Problems, result)
			}
			return nil
		})
	}
}
