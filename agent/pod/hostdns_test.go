package pod

import (
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestPodsFollowTheHostsNameServers(t *testing.T) {
	const first, second, own = "nameserver 192.0.2.1\n", "search lan\nnameserver 192.0.2.2\n", "nameserver 192.0.2.9\n"
	dir := t.TempDir()
	write := func(path, text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	f := dnsFollower{cfg: &Config{Dir: dir, Host: testHost}, from: hostFiles{resolvConf: filepath.Join(dir, "host")}}
	pods := []*corev1.Pod{
		{ObjectMeta: metav1.ObjectMeta{UID: "early"}},
		{ObjectMeta: metav1.ObjectMeta{UID: "edited"}},
		{ObjectMeta: metav1.ObjectMeta{UID: "none"}, Spec: corev1.PodSpec{DNSPolicy: corev1.DNSNone, DNSConfig: &corev1.PodDNSConfig{Nameservers: []string{"192.0.2.9"}}}},
		{ObjectMeta: metav1.ObjectMeta{UID: "not-started"}},
	}
	for uid, text := range map[string]string{"early": "", "edited": own, "none": own} {
		if err := os.Mkdir(filepath.Join(dir, uid), 0o700); err != nil {
			t.Fatal(err)
		}
		write(filepath.Join(dir, uid, "resolv.conf"), text)
	}
	for i, step := range []struct{ host, want string }{{"", ""}, {first, first}, {"", first}, {second, second}} {
		write(f.from.resolvConf, step.host)
		if err := f.update(func() []*corev1.Pod { return pods }); err != nil {
			t.Fatal(err)
		}
		for uid, want := range map[string]string{"early": step.want, "edited": own, "none": own} {
			if got, _ := os.ReadFile(filepath.Join(dir, uid, "resolv.conf")); string(got) != want {
				t.Errorf("step %d: pod %s has %q, want %q", i, uid, got, want)
			}
		}
	}
}
