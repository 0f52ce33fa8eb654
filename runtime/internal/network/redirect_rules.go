package network

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// redirectRule is a rule of iptables.
type redirectRule struct {
	Table string `json:"table"`
	Rule  string `json:"rule"` // the chain, the matches and the target
	IPv6  bool   `json:"ipv6,omitempty"`
}

func (r redirectRule) program() string {
	if r.IPv6 {
		return "ip6tables"
	}
	return "iptables"
}

func (r redirectRule) run(ctx context.Context, command string) error {
	args := append([]string{"--wait", "--table", r.Table, command}, strings.Fields(r.Rule)...)
	output, err := exec.CommandContext(ctx, r.program(), args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s %s: %w: %s", r.program(), strings.Join(args, " "), err, strings.TrimSpace(string(output)))
	}
	return nil
}

// runAll runs a command for all rules, in one process for each address family. It reports whether the command succeeded for all of them.
func runAll(ctx context.Context, rules []redirectRule, command string) bool {
	inputs := map[string]string{}
	for _, r := range rules {
		inputs[r.program()] += fmt.Sprintf("*%s\n%s %s\nCOMMIT\n", r.Table, command, r.Rule)
	}
	for program, input := range inputs {
		cmd := exec.CommandContext(ctx, program+"-restore", "--noflush", "--wait")
		cmd.Stdin = strings.NewReader(input)
		if cmd.Run() != nil {
			return false
		}
	}
	return true
}

// insertMissing inserts the rules that the host lacks. They come first in their chains: a published port 443 matches every local address,
// and ufw may end its chains with a reject. With isNew, the host is expected to have all of the rules or none.
func insertMissing(ctx context.Context, rules []redirectRule, isNew bool) error {
	if runAll(ctx, rules, "--check") || (isNew && runAll(ctx, rules, "--insert")) {
		return nil
	}
	for _, rule := range rules {
		if rule.run(ctx, "--check") == nil {
			continue
		}
		if err := rule.run(ctx, "--insert"); err != nil {
			return err
		}
	}
	return nil
}

func deleteRules(ctx context.Context, rules []redirectRule) error {
	for _, rule := range rules {
		for rule.run(ctx, "--check") == nil {
			if err := rule.run(ctx, "--delete"); err != nil {
				return err
			}
		}
	}
	return ctx.Err() // a cancelled check looks like a missing rule
}
