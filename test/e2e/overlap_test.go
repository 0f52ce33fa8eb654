//go:build realhost

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab"
)

// Both hosts have the same address behind NAT, as under Vagrant. The door's other address is in the default pod range of the second host.
func TestRealSharedAddressAndHiddenDoor(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 0, 2, lab.Options{
		Standalone: func(int) bool { return true },
		Config: func(i int, config map[string]any) {
			if i == 1 {
				delete(config, "runtime.podCIDR")
			}
		},
	})
	door, host, dir := f.Hosts[0], f.Hosts[1], filepath.Join(t.TempDir(), "fleet")
	// The networks come before the agents: an agent exits when its address changes, and the lab does not restart it.
	f.Must(f.Lab.Boot(t.Context()))
	for _, h := range f.Hosts {
		f.Must(h.Run("sh", "-ec", `ip link add nat up type veth peer name router; ip link set router up
			ip addr add 10.0.2.15/24 dev nat; ip route add default via 10.0.2.2`))
	}
	f.Must(door.Run("sh", "-ec", "ip addr add 10.88.3.4/32 dev eth0; ip route add 10.214.0.0/16 via 10.0.2.2"))
	f.Must(host.Run("ip", "route", "add", "10.0.0.0/8", "via", door.Address.String()))
	f.Must(f.Start(t.Context()))
	run := func(h *lab.Host, args ...string) (stdout, stderr string) {
		t.Helper()
		var warnings strings.Builder
		cmd := h.Picket(t.Context(), args...)
		cmd.Stderr = &warnings
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("picket %s: %v\n%s", args[0], err, &warnings)
		}
		return string(out), warnings.String()
	}

	token, warnings := run(door, "init", "--dir="+dir, "-o", "jsonpath={.token}")
	f.matches(warnings, `The fleet uses 10\.0\.2\.15, and not .*10\.88\.3\.4.*picket init --recover --address=IP`)
	f.matches(warnings, `Warning: runtime\.podCIDR 10\.214\.0\.0/24 overlaps the route 10\.214\.0\.0/16`)
	f.refuses(host, `10\.0\.2\.15, but this host has that address too.*picket init --recover --address=IP`, "join", token)

	token, warnings = run(door, "init", "--recover", "--address=10.88.3.4", "--dir="+dir+"2", "-o", "jsonpath={.token}")
	if strings.Contains(warnings, "several addresses") {
		t.Errorf("with --address: %s", warnings)
	}
	const hidden = "runtime.podCIDR 10.88.0.0/16 contains 10.88.3.4, the address of host host-01"
	_, warnings = run(host, "join", token)
	f.matches(warnings, `Warning: runtime\.podCIDR 10\.88\.0\.0/16 contains 10\.88\.3\.4`)
	f.Until("picket status on the door mentions both hosts, and succeeds", func() bool {
		out, err := f.Try(door, "", "status")
		return err == nil && strings.Contains(out, "host-02: "+hidden) && strings.Contains(out, "host-01: runtime.podCIDR")
	})

	f.Run(door, strings.Replace(sleeper, "hostNetwork: true", "hostNetwork: false", 1), "apply", "-f", "-")
	f.Eventually("the pod runs only on the door", func() error {
		events, _ := f.Try(host, "", "get", "events", "--field-selector=reason=FailedCreatePodSandBox")
		if running := f.pods(door); !strings.Contains(events, hidden) || len(running) != 1 || !runsOn(running, door.Name) {
			return fmt.Errorf("running: %v, events: %s", running, events)
		}
		return nil
	})
	f.Must(host.Run("sh", "-ec", "ip route get 10.88.3.4 | grep 'dev eth0'"))
}
