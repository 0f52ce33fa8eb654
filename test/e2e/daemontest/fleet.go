package daemontest

import (
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// stepTimeout limits each step on a busy machine. It is far below the default progress deadline.
const stepTimeout = 2 * time.Minute

// LastIsPlain returns the value of lab.Options.NoDoor for a fleet of n hosts whose last host is the only plain host.
func LastIsPlain(n int) func(int) bool {
	return func(i int) bool { return i == n-1 }
}

// Canary returns the canary of a fleet with LastIsPlain, because protection prefers a plain host.
func Canary(f *labtest.Fleet) *lab.Host { return f.Hosts[len(f.Hosts)-1] }

// Protect protects a fleet, so that a good canary passes and a crashing canary fails within seconds.
func Protect(f *labtest.Fleet) {
	f.T.Helper()
	f.Timeout = stepTimeout
	f.Eventually("the fleet is protected", func() error {
		_, err := f.Try(f.Hosts[0], "", "protect")
		return err
	})

	const patch = `{"data": {"wave-soak": "2s", "max-restarts": "2"}}`
	f.Run(f.Hosts[0], "", "patch", "configmap/picket-defaults", "-n", "kube-system", "-p", patch)
}
