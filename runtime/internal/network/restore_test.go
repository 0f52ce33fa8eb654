package network

import (
	goruntime "runtime"
	"testing"
)

// Plugins that use nftables write other comments than with iptables, and these differ too.
func TestRulesOfNftables(t *testing.T) {
	const uid = "9e7a3ec7-7d17-4c34-a121-e8cc19ff3b76"
	rules := map[string]string{
		"picket0":       `ip saddr 10.91.7.2 ip daddr != 10.91.7.0/24 masquerade comment "3adc23cac3bb906d-22421ae53f086f9b, net: picket0, if: eth0, id: ` + uid + `"`,
		"picket0-ports": `tcp dport 8080 dnat to 10.91.7.2:80 comment "` + uid + `"`,
	}
	for network := range rules {
		for of, rule := range rules {
			if got := containsPodRules(rule, network, uid); got != (of == network) {
				t.Errorf("the rule of %s is taken for that of %s: %t", of, network, got)
			}
		}
	}
}

// The generation does not depend on the thread that asks: else the rules would be read anew for ever. (TestFlushedRulesComeBack: it changes with
// the rules.)
func TestRulesGeneration(t *testing.T) {
	done := make(chan uint32, 8)
	for range cap(done) {
		go func() {
			goruntime.LockOSThread() // and end the thread
			done <- rulesGeneration()
		}()
	}
	first := rulesGeneration()
	for range cap(done) {
		if got := <-done; got != first {
			t.Errorf("another thread sees %x, not %x", got, first)
		}
	}
}
