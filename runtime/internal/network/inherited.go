package network

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// sysctlFiles are the files whose settings systemd applies at boot.
var sysctlFiles = []string{"/etc/sysctl.conf", "/etc/sysctl.d/*.conf", "/run/sysctl.d/*.conf", "/usr/local/lib/sysctl.d/*.conf", "/usr/lib/sysctl.d/*.conf"}

// OpenForwarding returns a warning if the host forwards all packets, and an earlier release may have turned that on. Turning it off could
// cut the host's own traffic, so the user decides. It returns "" if the host's configuration asks for forwarding, or its firewall
// restricts it.
func (n *Network) OpenForwarding(ctx context.Context) string {
	var settings []string
	for _, f := range n.forwarding {
		if f.isInherited() && !f.isConfigured() && !f.dropsByDefault(ctx) {
			settings = append(settings, sysctlKey(f.global)+"=0")
		}
	}
	if len(settings) == 0 {
		return ""
	}
	return fmt.Sprintf("this host forwards packets between all its networks, perhaps because an earlier picketd turned that on. If only pods need "+
		"it, run sysctl -w %s, or reboot the host. If the host is a router, set runtime.forwarding: All", strings.Join(settings, " "))
}

// isConfigured reports whether a file turns forwarding on at boot.
func (f ipFamily) isConfigured() bool {
	setting := regexp.MustCompile(`(?m)^\s*-?net.` + f.name + `.(ip_forward|conf.all.forwarding)\s*=\s*1\s*$`)
	for _, pattern := range sysctlFiles {
		paths, _ := filepath.Glob(pattern) // the patterns are well-formed
		for _, path := range paths {
			if text, err := os.ReadFile(path); err == nil && setting.Match(text) {
				return true
			}
		}
	}
	return false
}

// dropsByDefault reports whether the policy of the chain FORWARD is DROP, as with Docker and ufw.
func (f ipFamily) dropsByDefault(ctx context.Context) bool {
	rules, _ := exec.CommandContext(ctx, f.iptables, "--wait", "--list-rules", "FORWARD").Output() // without iptables there is no policy
	return strings.HasPrefix(string(rules), "-P FORWARD DROP")
}
