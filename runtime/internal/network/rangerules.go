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
	"sync"
)

// rangeRuleAttempts is how often the rules are listed and changed: a change fails if a pod was removed since the listing.
const rangeRuleAttempts = 3

// rangeRules keeps the rules with which plain routes between hosts connect their pods: the host accepts forwarded traffic to its range,
// and does not masquerade traffic from its range to the fleet's ranges.
type rangeRules struct {
	cfg  Config
	exec *cniExec

	mu     sync.Mutex
	absent bool // the last sync left no rules
}

// sync adds the missing rules for the ranges, and removes all others.
func (r *rangeRules) sync(ctx context.Context, ranges Ranges) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	none := len(ranges.Host) == 0
	if none && r.absent {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cniTimeout)
	defer cancel()
	if err := r.exec.acquireLock(ctx); err != nil {
		return err
	}
	var errs []error
	for _, iptables := range []string{"iptables", "ip6tables"} { // an earlier range may have had the other family
		host, fleet := inFamily(iptables, ranges.Host), inFamily(iptables, ranges.Fleet)
		err := errors.Join(
			r.update(ctx, iptables, "filter", "-A", func([]string) []string { return r.acceptRules(host) }),
			r.update(ctx, iptables, "nat", "-I", func(rules []string) []string { return r.sourceRules(rules, host, fleet) }),
		)
		if len(host) > 0 || (!isIptablesUnusable(err) && slices.Contains(r.cfg.iptablesCommands(), iptables)) {
			errs = append(errs, err)
		}
	}
	err := errors.Join(errs...)
	r.absent = none && err == nil
	return err
}

func inFamily(iptables string, subnets []netip.Prefix) []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(subnets), func(s netip.Prefix) bool { return iptablesFor(s.Addr().AsSlice()) != iptables })
}

// ending is the end of every rule, as iptables lists it.
func (r *rangeRules) ending() string {
	return " -m comment --comment " + r.cfg.Bridge + "-range -j ACCEPT"
}

// acceptRules do not restrict the source, because hosts also connect to pods, directly and through Services.
func (r *rangeRules) acceptRules(host []netip.Prefix) (rules []string) {
	for _, subnet := range host {
		rules = append(rules, fmt.Sprintf("FORWARD -d %s -o %s%s", subnet, r.cfg.Bridge, r.ending()))
	}
	return rules
}

// sourceRules returns rules for the masquerade chains of the pods in the host's range. In POSTROUTING itself, they could come before the
// rules with which kube-proxy and host ports masquerade a pod's connection to itself. Pods outside the range stay masqueraded, because
// replies to their addresses would not return to this host.
func (r *rangeRules) sourceRules(listed []string, host, fleet []netip.Prefix) (rules []string) {
	jump := regexp.MustCompile(`^-A POSTROUTING -s (\S+) .*"name: \\"` + regexp.QuoteMeta(r.cfg.Bridge) + `\\" id: .* -j (CNI-\S+)$`)
	for _, line := range listed {
		match := jump.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		if pod, err := netip.ParsePrefix(match[1]); err == nil && slices.ContainsFunc(host, pod.Overlaps) {
			for _, subnet := range fleet {
				rules = append(rules, fmt.Sprintf("%s -d %s%s", match[2], subnet, r.ending()))
			}
		}
	}
	return rules
}

// update makes the rules in a table equal to those that wanted returns for the table's listing. add is the command for a missing rule.
func (r *rangeRules) update(ctx context.Context, iptables, table, add string, wanted func(listed []string) []string) (err error) {
	for range rangeRuleAttempts {
		var output []byte
		output, err = r.exec.run(ctx, nil, os.Environ(), iptables, "--wait", "--table", table, "--list-rules")
		if err != nil {
			break
		}
		listed := strings.Split(string(output), "\n")
		missing, changes := wanted(listed), []string(nil)
		for _, line := range listed {
			rule := strings.TrimPrefix(line, "-A ")
			if i := slices.Index(missing, rule); i >= 0 {
				missing = slices.Delete(missing, i, i+1)
			} else if strings.HasSuffix(rule, r.ending()) {
				changes = append(changes, "-D "+rule)
			}
		}
		for _, rule := range missing {
			changes = append(changes, add+" "+rule)
		}
		if len(changes) == 0 {
			return nil
		}
		if err = r.exec.applyRules(ctx, iptables, table, changes...); err == nil {
			return nil
		}
	}
	return fmt.Errorf("cannot update the rules for the host's pod range in table %s with %s: %w", table, iptables, err)
}
