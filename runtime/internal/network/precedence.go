package network

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
)

// picket's rules in the chain FORWARD accept, so a rule behind them has no effect on pods. But a firewall that starts after the first pod
// appends its rules. So picket's rules move behind each restriction: a rule that refuses the packets that it selects. They never pass a rule
// that refuses without selecting anything. That is a default policy, and they exist to exempt pods from it.

// maxPassedRules bounds the rules that wait for TakePassedRules. A block list can append thousands at once.
const maxPassedRules = 20

// passedRules are the host's rules that picket's rules have moved behind. It is safe for concurrent use.
type passedRules struct {
	mu    sync.Mutex
	rules []string
}

func (p *passedRules) add(rule string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.rules) < maxPassedRules {
		p.rules = append(p.rules, rule)
	}
}

// TakePassedRules returns the rules that picket's rules have moved behind since the last call, as the commands that append them.
func (n *Network) TakePassedRules() []string {
	n.passed.mu.Lock()
	defer n.passed.mu.Unlock()

	rules := n.passed.rules
	n.passed.rules = nil
	return rules
}

// yieldToHostRules moves picket's rules behind the restrictions that were appended to FORWARD.
func (n *Network) yieldToHostRules(ctx context.Context) error {
	n.firewall.mu.Lock()
	defer n.firewall.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()

	var errs []error
	for _, iptables := range n.cfg.iptablesCommands() {
		errs = append(errs, n.yieldInFamily(ctx, iptables))
	}
	return errors.Join(errs...)
}

func (n *Network) yieldInFamily(ctx context.Context, iptables string) error {
	isOwn := func(rule string) bool {
		isFilterRule := slices.ContainsFunc(n.cfg.filterRules(iptables), func(r filterRule) bool { return r.spec == rule })
		return isFilterRule || strings.HasSuffix(rule, n.rangeRules.ending())
	}

	// The whole table can have a block list that changes all the time.
	if !n.listChains(ctx, iptables, "FORWARD").hasAppendedRules(isOwn) {
		return nil
	}
	commands, passed := n.listChains(ctx, iptables).planMoves(isOwn)
	if len(commands) == 0 {
		return nil
	}

	n.log.Info("the host has new firewall rules; moving the rules for pods behind them", "program", iptables, "rules", len(passed))
	if err := n.exec.applyRules(ctx, iptables, "filter", commands...); err != nil {
		return err
	}
	for _, rule := range passed {
		n.passed.add(iptables + " -A " + rule)
	}
	return nil
}

// listChains reads one chain, or all.
func (n *Network) listChains(ctx context.Context, iptables string, chain ...string) filterChains {
	listing, err := n.exec.run(ctx, nil, os.Environ(), iptables, append([]string{"--wait", "--list-rules"}, chain...)...)
	if err != nil {
		n.log.Debug("cannot list the firewall rules", "error", err) // the host does not manage them with iptables
		return nil
	}
	return parseChains(string(listing))
}

// hasAppendedRules reports whether another rule follows one of picket's rules in FORWARD.
func (c filterChains) hasAppendedRules(isOwn func(rule string) bool) bool {
	forward := c["FORWARD"]
	first := slices.IndexFunc(forward, isOwn)
	return first >= 0 && slices.ContainsFunc(forward[first:], func(rule string) bool { return !isOwn(rule) })
}

// planMoves returns the commands that move picket's rules in FORWARD, and the restrictions that these rules pass.
func (c filterChains) planMoves(isOwn func(rule string) bool) (commands, passed []string) {
	forward := slices.Clone(c["FORWARD"])
	isPassed := map[string]bool{}
	for from, rule := range slices.Backward(c["FORWARD"]) {
		// An earlier copy was inserted by an admin, to let pods pass.
		if !isOwn(rule) || hasCopy(forward, rule) {
			continue
		}
		restrictions := c.restrictionsBehind(forward, from)
		if len(restrictions) == 0 {
			continue
		}

		for _, i := range restrictions {
			isPassed[forward[i]] = true
		}
		to := restrictions[len(restrictions)-1]
		commands = append(commands, "-D "+rule, fmt.Sprintf("-I FORWARD %d%s", to+1, strings.TrimPrefix(rule, "FORWARD")))
		forward = slices.Delete(forward, from, from+1)
		forward = slices.Insert(forward, to, rule)
	}

	passed = slices.DeleteFunc(forward, func(rule string) bool { return !isPassed[rule] })
	return commands, passed
}

func hasCopy(rules []string, rule string) bool {
	return slices.Contains(rules[slices.Index(rules, rule)+1:], rule)
}

// restrictionsBehind returns the indexes of the restrictions between the rule at from and the next policy.
func (c filterChains) restrictionsBehind(forward []string, from int) (indexes []int) {
	for i := from + 1; i < len(forward); i++ {
		effect := c.effectOf(parseRule(forward[i]))
		if effect == refusesTheRest {
			break
		}
		if effect == refusesSome {
			indexes = append(indexes, i)
		}
	}
	return indexes
}
