package network

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestPicketsRulesFollowTheRestrictionsOfTheHost(t *testing.T) {
	const own = "FORWARD -i picket0 -j ACCEPT"
	const closedPort = "FORWARD -p tcp -m tcp --dport 80 -j DROP"

	for name, c := range map[string]struct {
		later  []string
		passed []int // the indexes in later of the reported rules; picket's rule ends up behind the last one
	}{
		"nothing":          {nil, nil},
		"a VPN's rule":     {[]string{"FORWARD -i wg0 -j ACCEPT"}, nil},
		"a log":            {[]string{`FORWARD -j LOG --log-prefix "-j DROP "`, closedPort}, []int{1}},
		"a counter":        {[]string{"FORWARD", "FORWARD -i eth0", closedPort}, []int{2}},
		"a closed port":    {[]string{closedPort}, []int{0}},
		"an interface":     {[]string{"FORWARD -i wg0 -j DROP", closedPort}, []int{0, 1}},
		"TCP flags":        {[]string{"FORWARD -p tcp -m tcp --tcp-flags FIN,SYN FIN,SYN -j DROP", closedPort}, []int{0, 1}},
		"fragments":        {[]string{"FORWARD -f -j DROP"}, []int{0}},
		"a range":          {[]string{"FORWARD -m iprange --src-range 192.0.2.1-192.0.2.9 -j DROP"}, []int{0}},
		"the bridges":      {[]string{"FORWARD -o picket+ -j DROP"}, []int{0}},
		"only a VPN":       {[]string{"FORWARD ! -s 10.8.0.0/24 -j DROP"}, []int{0}},
		"private networks": {[]string{"FORWARD -d 10.0.0.0/8 -i eth0 -j DROP"}, []int{0}},
		"a set of bogons":  {[]string{"FORWARD -m set --match-set bogons src -j DROP"}, []int{0}},
		"after a comment":  {[]string{"FORWARD -m comment --comment -j -m mark --mark 0x1 -j DROP"}, []int{0}},
		"a block list":     {[]string{"FORWARD -j bans", "bans -s 192.0.2.7/32 -j DROP", "bans -j RETURN"}, []int{0}},
		"a selected jump":  {[]string{"FORWARD -i wg0 -g rest", "rest -j DROP"}, []int{0}},
		"a disabled chain": {[]string{"FORWARD -j off", closedPort, "off -j RETURN", "off -j DROP"}, []int{1}},

		"a default policy":   {[]string{"FORWARD -j REJECT --reject-with icmp-host-prohibited", closedPort}, nil},
		"a commented policy": {[]string{`FORWARD -m comment --comment "not \"-p tcp\" -j ACCEPT" -j DROP`}, nil},
		"a logged policy":    {[]string{"FORWARD -j rest", "rest -m limit --limit 3/min -j LOG", "rest -j DROP"}, nil},
		"an admin's copy":    {[]string{"FORWARD -s 10.0.0.0/8 -j DROP", own}, nil},

		"Docker": {[]string{
			"FORWARD -j DOCKER-USER", "FORWARD -j DOCKER-FORWARD", "DOCKER-USER -j RETURN",
			"DOCKER-FORWARD -o docker0 -j DOCKER", "DOCKER ! -i docker0 -o docker0 -j DROP",
		}, []int{1}},
		"libvirt": {[]string{"FORWARD -j LIBVIRT_FWI", closedPort, "LIBVIRT_FWI -o virbr0 -j REJECT"}, []int{0, 1}},
		"firewalld with iptables": {[]string{
			"FORWARD -m conntrack --ctstate INVALID -j DROP", "FORWARD -j FORWARD_ZONES", "FORWARD -j REJECT",
			"FORWARD_ZONES -g FWD_public", "FWD_public -j REJECT",
		}, []int{0}},
		"ufw that rejects": {[]string{
			"FORWARD -j ufw-before-logging-forward", "FORWARD -j ufw-before-forward", "FORWARD -j ufw-after-forward",
			"FORWARD -j ufw-after-logging-forward", "FORWARD -j ufw-reject-forward", "ufw-reject-forward -j REJECT",
		}, []int{1, 2}},
	} {
		listing := "-A " + strings.Join(append([]string{own}, c.later...), "\n-A ")
		chains := parseChains(listing)
		isOwn := func(rule string) bool { return rule == own }
		if got := chains.hasAppendedRules(isOwn); got != (len(c.later) > 0) {
			t.Errorf("%s: rules are appended: %t", name, got)
		}

		var wantCommands, wantPassed []string
		for _, i := range c.passed {
			wantPassed = append(wantPassed, c.later[i])
			wantCommands = []string{"-D " + own, fmt.Sprintf("-I FORWARD %d -i picket0 -j ACCEPT", i+2)}
		}
		commands, passed := chains.planMoves(isOwn)
		if !slices.Equal(commands, wantCommands) || !slices.Equal(passed, wantPassed) {
			t.Errorf("%s: got %q past %q, want %q past %q", name, commands, passed, wantCommands, wantPassed)
		}
	}
}
