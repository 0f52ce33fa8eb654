package hostinfo

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestPodNetworkInputs(t *testing.T) {
	dir := t.TempDir()
	for _, sysctl := range []string{"ipv4/conf/default/rp_filter", "ipv4/tcp_congestion_control", "ipv6/conf/all/forwarding"} {
		writer(t, dir)("net/"+sysctl, "")
	}
	for _, step := range []struct {
		file, content string
		counts        bool
	}{
		{"net/ipv4/conf/default/rp_filter", "1\n", true},
		{"net/ipv4/conf/default/rp_filter", "1\n", false},
		{"net/ipv4/conf/default/rp_filter", "2\n", true},
		{"net/ipv4/conf/eth0/rp_filter", "2\n", false},
		{"net/ipv4/tcp_congestion_control", "bbr\n", true},
		{"net/ipv6/conf/all/forwarding", "1\n", false},
		{"net/core/devconf_inherit_init_net", "1\n", true},
		{"net/ipv6/conf/all/forwarding", "0\n", true},
		{"cni/10-bridge.conflist", `{"name":"a"}`, true},
		{"cni/10-bridge.conflist", `{"name":"b"}`, true},
	} {
		before, path := PodNetworkInputs(dir+"/net", dir+"/cni"), filepath.Join(dir, step.file)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(step.content), 0o644)); err != nil {
			t.Fatal(err)
		}
		if changed := PodNetworkInputs(dir+"/net", dir+"/cni") != before; changed != step.counts {
			t.Errorf("%s = %q: the hash has changed: %v, want %v", step.file, step.content, changed, step.counts)
		}
	}
}

func BenchmarkPodNetworkInputs(b *testing.B) {
	for b.Loop() {
		PodNetworkInputs(NetSysctls, "")
	}
}
