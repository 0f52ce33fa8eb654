//go:build realhost

package runtime_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// closedPort is a rule for the container's port of twoNetworks.pod.
const closedPort = "-p tcp -m tcp --dport 80 -o picket+ -j DROP"

// appendRules runs iptables for both address families. It fills in $NEIGHBOR.
func appendRules(t *testing.T, arguments ...string) {
	t.Helper()
	for i, iptables := range []string{"iptables", "ip6tables"} {
		for _, line := range arguments {
			run(t, "sh", "-ec", iptables+" --wait "+strings.ReplaceAll(line, "$NEIGHBOR", neighborIPs[i]))
		}
	}
}

// awaitPort waits until the pod's host port answers in both address families, or for "" in none.
func (n *twoNetworks) awaitPort(t *testing.T, word string) {
	t.Helper()
	eventually(t, func() error { return reaches(n.neighbor, hostIPs, "8080", word) })
}

// resetFirewall leaves only picket's rules, which the runtime restores.
func (n *twoNetworks) resetFirewall(t *testing.T) {
	t.Helper()
	appendRules(t, "-P FORWARD DROP", "-F FORWARD")
	n.awaitPort(t, "pod")
}

func TestAppendedRulesApplyToPods(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	n.startPod()
	appendRules(t, "-N bans", "-A bans -j LOG", "-A bans -j DROP")

	for name, rules := range map[string][]string{
		"behind a rule for an interface": {"-A FORWARD -i wg0 -j DROP", "-A FORWARD -i uplink -p tcp --dport 80 -j DROP"},
		"behind a rule for TCP flags":    {"-A FORWARD -p tcp --tcp-flags ALL NONE -j DROP", "-A FORWARD -i uplink -p tcp --dport 80 -j DROP"},
		"a range of addresses":           {"-A FORWARD -m iprange --src-range $NEIGHBOR-$NEIGHBOR -j DROP"},
		"all bridges of picket":          {"-A FORWARD -o picket+ -m conntrack --ctstate NEW -j REJECT"},
		"all but one interface":          {"-A FORWARD ! -i private -m conntrack --ctstate DNAT -j bans"},
		"before a policy":                {"-A FORWARD -i uplink -j DROP", "-A FORWARD -j REJECT"},
	} {
		t.Run(name, func(t *testing.T) {
			n.resetFirewall(t)
			appendRules(t, rules...)

			n.awaitPort(t, "")
			eventually(t, func() error { return reaches(n.path(n.pod.UID, "net"), privateIPs, "80", "private") })
		})
	}
}

func TestPodsStayExemptFromAnAppendedPolicy(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	n.startPod()
	appendRules(t, "-N rest", "-A rest -m limit --limit 1/min -j LOG", "-A rest -j DROP")

	for _, policy := range []string{"-j REJECT", "-c 7 420 -j DROP", "-m comment --comment 'not -p tcp' -j DROP", "-j rest", "-g rest"} {
		t.Run(policy, func(t *testing.T) {
			n.resetFirewall(t)
			appendRules(t, "-A FORWARD -o private -j REJECT", "-A FORWARD "+policy, "-A FORWARD "+closedPort)

			pod := n.path(n.pod.UID, "net")
			eventually(t, func() error { return reaches(pod, privateIPs, "80", "") })
			time.Sleep(5 * n.config.Pulse) // the runtime has seen all rules

			n.awaitPort(t, "pod")
			eventually(t, func() error { return reaches(pod, neighborIPs, "80", "uplink") })
		})
	}
}

// The commands are those of docs/network.md.
func TestPodsCanBeExemptedFromARule(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	n.startPod()
	pod := n.path(n.pod.UID, "net")

	appendRules(t, "-A FORWARD ! -i wg0 -j DROP")
	n.awaitPort(t, "")
	eventually(t, func() error { return reaches(pod, neighborIPs, "80", "") })

	appendRules(t,
		"-I FORWARD 1 -i picket+ -j ACCEPT",
		"-I FORWARD 1 -o picket+ -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT")
	time.Sleep(5 * n.config.Pulse) // the runtime has seen the rules
	eventually(t, func() error {
		return errors.Join(reaches(pod, neighborIPs, "80", "uplink"), reaches(n.neighbor, hostIPs, "8080", "pod"))
	})
}

func TestEachRuleThatGetsPrecedenceIsReported(t *testing.T) {
	if !inside(t) {
		return
	}
	n := newTwoNetworks(t)
	n.startPod()
	const rule = `-A FORWARD -i wg0 -m comment --comment "no guests" -j DROP`
	appendRules(t, "-A FORWARD -j LOG", rule, "-A FORWARD -j REJECT")

	var passed []string
	eventually(t, func() error {
		passed = append(passed, n.TakePassedRules()...)
		slices.Sort(passed)
		if want := []string{"ip6tables " + rule, "iptables " + rule}; !slices.Equal(passed, want) {
			return fmt.Errorf("got %q, want %q", passed, want)
		}
		return nil
	})

	time.Sleep(5 * n.config.Pulse)
	if again := n.TakePassedRules(); len(again) > 0 {
		t.Errorf("without a change, the runtime reports %q", again)
	}
}
