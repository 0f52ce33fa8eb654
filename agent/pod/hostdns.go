package pod

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"
)

// maxResolvConf bounds what is read of a pod's resolv.conf, which its containers can write.
const maxResolvConf = 64 << 10

// FollowHostDNS returns a function that updates the resolv.conf of running pods after the host's name servers have changed, as when DHCP
// answers after the pods have started. Call it regularly from one goroutine, with a function that lists the host's pods.
func (c *Config) FollowHostDNS() func(pods func() []*corev1.Pod) error {
	return (&dnsFollower{cfg: c, from: defaultHostFiles}).update
}

type dnsFollower struct {
	cfg  *Config
	from hostFiles

	seen   string // the host's configuration at the last update
	copied dns    // the last configuration that had name servers
}

func (f *dnsFollower) update(pods func() []*corev1.Pod) error {
	now, err := hostDNS(f.from)
	if err != nil || now.String() == f.seen {
		return err
	}
	if len(now.nameservers) > 0 { // a network manager may empty the file for a moment
		var errs []error
		for _, p := range pods() {
			errs = append(errs, f.updatePod(p, now))
		}
		if err := errors.Join(errs...); err != nil {
			return err
		}
		f.copied = now
	}
	f.seen = now.String()
	return nil
}

// updatePod leaves a file alone in which a container has set its own name servers.
func (f *dnsFollower) updatePod(p *corev1.Pod, host dns) error {
	r := resolver{pod: p, host: f.cfg.Host()}
	path := filepath.Join(f.cfg.Dir, string(p.UID), "resolv.conf")
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the pod has no container yet
	}
	var text []byte
	if err == nil {
		text, err = io.ReadAll(io.LimitReader(file, maxResolvConf))
		file.Close()
	}
	current, want := string(text), r.resolvConfFor(host)
	isCopy := current == r.resolvConfFor(f.copied) || current == r.resolvConfFor(dns{}) || len(parseResolvConf(current).nameservers) == 0
	if err == nil && isCopy && current != want {
		err = os.WriteFile(path, []byte(want), 0o644) // in place, because containers have it mounted
	}
	if err != nil {
		return fmt.Errorf("pod %s/%s: %w", p.Namespace, p.Name, err)
	}
	return nil
}

// resolvConfFor returns the pod's resolv.conf for a configuration of the host.
func (r resolver) resolvConfFor(host dns) string {
	d := r.podDNS(host)
	d.applyLimits()
	return d.String()
}
