package network

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
)

// picket's rules in the chain FORWARD accept, so a rule behind them has no effect on pods. But a firewall that starts after the first pod
// appends its rules. So picket's rules move behind each rule that refuses particular traffic. They never pass a rule that may refuse all
// traffic of pods without naming them: that is a default policy, and they exist to exempt pods from it.

// yieldToHostRules moves picket's rules behind the restrictions that were appended to FORWARD.
func (n *Network) yieldToHostRules(ctx context.Context) error {
	n.firewall.mu.Lock()
	defer n.firewall.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()

	var errs []error
	for _, iptables := range n.cfg.iptablesCommands() {
		isOwn := func(rule string) bool {
			isFilterRule := slices.ContainsFunc(n.cfg.filterRules(iptables), func(r filterRule) bool { return r.spec == rule })
			return isFilterRule || strings.HasSuffix(rule, n.rangeRules.ending())
		}
		// The whole table can have a block list that changes all the time.
		if !n.listChains(ctx, iptables, "FORWARD").hasAppendedRules(isOwn) {
			continue
		}
		if moves := n.listChains(ctx, iptables).movesOf(isOwn); len(moves) > 0 {
			n.log.Info("the host has new firewall rules; moving the rules for pods behind them", "program", iptables)
			errs = append(errs, n.exec.applyRules(ctx, iptables, "filter", moves...))
		}
	}
	return errors.Join(errs...)
}

// listChains reads one chain, or all.
func (n *Network) listChains(ctx context.Context, iptables string, chain ...string) filterChains {
	listing, err := n.exec.run(ctx, nil, os.Environ(), iptables, append([]string{"--wait", "--list-rules"}, chain...)...)
	if err != nil {
		n.log.Debug("cannot list the firewall rules", "error", err) // the host does not manage them with iptables
		return filterChains{}
	}
	return parseChains(string(listing), n.cfg.Bridge, bridgeSubnets(n.cfg.Bridge))
}

// filterChains has the rules of the table filter.
type filterChains struct {
	rules  map[string][]string // by chain; each begins with its chain, and lacks the text of comments
	bridge string
	pods   []netip.Prefix
}

func parseChains(listing, bridge string, pods []netip.Prefix) filterChains {
	c := filterChains{rules: map[string][]string{}, bridge: bridge, pods: pods}
	for line := range strings.SplitSeq(listing, "\n") {
		if rule, ok := strings.CutPrefix(line, "-A "); ok {
			chain, _, _ := strings.Cut(rule, " ")
			c.rules[chain] = append(c.rules[chain], quotedText.ReplaceAllString(rule, `""`))
		}
	}
	return c
}

// hasAppendedRules reports whether another rule follows one of the selected rules of FORWARD.
func (c filterChains) hasAppendedRules(isOwn func(rule string) bool) bool {
	forward := c.rules["FORWARD"]
	first := slices.IndexFunc(forward, isOwn)
	return first >= 0 && slices.ContainsFunc(forward[first:], func(rule string) bool { return !isOwn(rule) })
}

// movesOf returns the commands that move the selected rules of FORWARD.
func (c filterChains) movesOf(isOwn func(rule string) bool) (commands []string) {
	forward := slices.Clone(c.rules["FORWARD"])
	for from, rule := range slices.Backward(c.rules["FORWARD"]) {
		// An earlier copy was inserted by an admin, to let pods pass.
		if !isOwn(rule) || hasCopy(forward, rule) {
			continue
		}
		if to := c.lastRestriction(forward, from); to > from {
			commands = append(commands, "-D "+rule, fmt.Sprintf("-I FORWARD %d%s", to+1, strings.TrimPrefix(rule, "FORWARD")))
			forward = slices.Insert(slices.Delete(forward, from, from+1), to, rule)
		}
	}
	return commands
}

func hasCopy(rules []string, rule string) bool {
	return slices.Contains(rules[slices.Index(rules, rule)+1:], rule)
}

// lastRestriction returns the index of the last rule that the rule at from must follow, or from if there is none.
func (c filterChains) lastRestriction(forward []string, from int) (last int) {
	last = from
	for i := from + 1; i < len(forward); i++ {
		effect := c.effectOf(forward[i])
		if effect == refusesTheRest {
			break
		}
		if effect == refusesSome {
			last = i
		}
	}
	return last
}

// ruleEffect is how much traffic a rule refuses.
type ruleEffect int

const (
	refusesNothing ruleEffect = iota
	refusesSome               // by address, port or the bridge of the pods
	refusesTheRest
)

var (
	quotedText = regexp.MustCompile(`"(\\.|[^"\\])*"`)
	ruleTarget = regexp.MustCompile(` -[jg] (\S+)`)
	// ufwChain matches the chains that have the rules of ufw's user. Its log and its default policy follow them.
	ufwChain = regexp.MustCompile(`^ufw6?-(before|after)-forward$`)
)

// effectOf follows jumps to other chains. The kernel accepts no loop.
func (c filterChains) effectOf(rule string) (effect ruleEffect) {
	match := ruleTarget.FindStringSubmatch(rule)
	if match == nil {
		return refusesNothing
	}
	target := match[1]
	switch {
	case ufwChain.MatchString(target):
		return refusesSome
	case target == "DROP", target == "REJECT":
		effect = refusesTheRest
	}
	for _, inner := range c.rules[target] {
		effect = max(effect, c.effectOf(inner))
	}
	if c.isParticular(rule) {
		return min(effect, refusesSome)
	}
	return effect
}

// isParticular reports whether a rule names the bridge, or leaves most traffic of pods alone. A negated match selects all other traffic,
// and a set of addresses may have the private networks.
func (c filterChains) isParticular(rule string) bool {
	words := strings.Fields(rule)
	for i := 1; i < len(words)-1; i++ {
		isNegated := words[i-1] == "!"
		if !isNegated && c.isParticularMatch(words[i], words[i+1]) {
			return true
		}
	}
	return false
}

func (c filterChains) isParticularMatch(option, value string) bool {
	switch option {
	case "--sport", "--dport", "--sports", "--dports", "--ports", "--ctorigsrcport", "--ctorigdstport":
		return true
	case "--state", "--ctstate":
		return value == "INVALID"
	case "-i", "-o":
		return value == c.bridge
	case "-s", "-d":
		network, err := netip.ParsePrefix(value)
		covers := func(pods netip.Prefix) bool { return network.Bits() <= pods.Bits() && network.Overlaps(pods) }
		return err == nil && !slices.ContainsFunc(c.pods, covers)
	}
	return false
}
