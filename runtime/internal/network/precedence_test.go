package network

import (
	"net/netip"
	"strings"
	"testing"
)

func TestPicketsRulesFollowTheRestrictionsOfTheHost(t *testing.T) {
	const own = "FORWARD -i picket0 -j ACCEPT"
	pods := []netip.Prefix{netip.MustParsePrefix("10.88.0.0/16")}
	for name, c := range map[string]struct {
		later    []string
		position string // of picket's rule afterwards; "" if it stays
	}{
		"nothing":          {nil, ""},
		"a VPN's rule":     {[]string{"FORWARD -i wg0 -j ACCEPT"}, ""},
		"a closed port":    {[]string{"FORWARD -p tcp -m tcp --dport 80 -j DROP"}, "2"},
		"a default policy": {[]string{"FORWARD -j REJECT --reject-with icmp-host-prohibited"}, ""},
		"both":             {[]string{"FORWARD -s 192.0.2.0/24 -j DROP", "FORWARD -i eth0 -j DROP", "FORWARD -d 10.0.0.0/8 -j DROP"}, "2"},
		"only a VPN":       {[]string{"FORWARD ! -s 10.8.0.0/24 -j DROP"}, ""},
		"only one port":    {[]string{"FORWARD -p tcp -m tcp ! --dport 443 -j DROP"}, ""},
		"private networks": {[]string{"FORWARD -d 10.0.0.0/8 -i eth0 -j DROP", "FORWARD -d 192.168.0.0/16 -j DROP"}, ""},
		"a set of bogons":  {[]string{"FORWARD -m set --match-set bogons src -j DROP"}, ""},
		"a closed server":  {[]string{"FORWARD -s 10.88.0.0/16 -d 192.0.2.7/32 -j DROP"}, "2"},
		"the bridge":       {[]string{"FORWARD -i picket0 -o eth1 -j DROP"}, "2"},
		"a block list":     {[]string{"FORWARD -j bans", "bans -s 192.0.2.7/32 -j DROP", "bans -j RETURN"}, "2"},
		"a logged policy":  {[]string{"FORWARD -j rest", `rest -j LOG --log-prefix " -j rest "`, "rest -j DROP"}, ""},
		"an admin's copy":  {[]string{"FORWARD -s 10.0.0.0/8 -j DROP", own}, ""},
		"ufw that rejects": {[]string{
			"FORWARD -j ufw-before-logging-forward", "FORWARD -j ufw-before-forward", "FORWARD -j ufw-after-forward",
			"FORWARD -j ufw-after-logging-forward", "FORWARD -j ufw-reject-forward", "ufw-reject-forward -j REJECT",
		}, "4"},
	} {
		listing := "-A " + strings.Join(append([]string{own}, c.later...), "\n-A ")
		chains := parseChains(listing, "picket0", pods)
		isOwn := func(rule string) bool { return rule == own }
		if got := chains.hasAppendedRules(isOwn); got != (len(c.later) > 0) {
			t.Errorf("%s: rules are appended: %t", name, got)
		}
		got := strings.Join(chains.movesOf(isOwn), "; ")
		want := ""
		if c.position != "" {
			want = "-D " + own + "; -I FORWARD " + c.position + " -i picket0 -j ACCEPT"
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
