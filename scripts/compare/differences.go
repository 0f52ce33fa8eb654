package main

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// documented matches the differences on docs/design/kubernetes.md, in the form "subject: picket's value | the kubelet's value".
var documented = regexp.MustCompile(`^(` + strings.Join([]string{
	`file \S+: dg?rwxr-xr-x 0:\d+ \| dg?t?rwxrwxrwx 0:\d+`,
	`file \S*token: -r\S+ \d+:\d+ \| -rw-\S+ \d+:\d+`,
	`mount \S+: tmpfs rw,nosuid,nodev,relatime \| tmpfs rw,relatime`,
	`mount /dev/shm: none .*`,
	`env GOMEMLIMIT: \d{10,} \| \d{10,}`,                   // the host's allocatable memory
	`process Cap\w+: 00000002002841c6 \| 00000002002841c0`, // KubeArmor has two names with the prefix CAP_
	`process sys/net/ipv4/(ip_unprivileged_port_start: 0 \| 1024|ping_group_range: 0 2147483647 \| 1 0)`,
	`/metrics/cadvisor (cadvisor_version_info|machine_nvm_\w+): none .*`,
	`/metrics/cadvisor container_(cpu_load_\w+|pressure_\w+|file_descriptors|sockets|tasks_state|threads_max|ulimits_soft): none .*`,
	`/metrics/cadvisor container_memory_(failcnt|failures_total|kernel_usage|mapped_file|max_usage_bytes|total_\w+): none .*`,
	`/metrics/resource ((container_swap_limit|node_swap_usage)_bytes: none .*|kubelet_\w+: .* none)`,
	`record (Labels\.(picket\.io/\S+|containerd\.io/gc\.ref\.content\.image)|Spec\.annotations\.io\.containerd\.runc\.v2\.group): .* \| none`,
	`record (Image|Spec\.annotations\.io\.kubernetes\.cri\.image-name): \S+:\w+@sha256:\w+ \| \S+:\w+`,
	`record (Extensions\.io\.cri-containerd\.container\.metadata|Spec\.annotations\.io\.kubernetes\.cri\.(container-type|sandbox-id)): none .*`,
	`record Spec\.(linux\.resources\.cpu\.period: none \| 100000|linux\.sysctl\.\S+: \S+ \| none|ociVersion: .*)`,
	`record Spec\.linux\.namespaces\.\w+: none \| ` + hostNamespace,
	`summary \S+\.((psi|io|swap|systemContainers|process_stats)\.\S+|inodesUsed|volume in memory): none \| present`,
}, "|") + `)$`)

// differences collects the results of comparePods. It is safe for concurrent use.
type differences struct {
	listed *regexp.Regexp // the documented differences

	mu                       sync.Mutex
	cases, started, subjects int
	unexpected               map[string][]string // the cases of each difference
}

func (d *differences) add(c podCase, ours, theirs facts) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cases++
	if d.unexpected == nil {
		d.unexpected = map[string][]string{}
	}
	note := func(subject string, a, b any) {
		if text := fmt.Sprintf("%s: %v | %v", subject, a, b); !d.listed.MatchString(text) {
			d.unexpected[text] = append(d.unexpected[text], c.name)
		}
	}
	if ours == nil || theirs == nil {
		if ours != nil || theirs != nil || c.mustStart {
			note(c.name+" starts", ours != nil, theirs != nil)
		}
		return
	}
	all := maps.Clone(ours)
	maps.Copy(all, theirs)
	d.started, d.subjects = d.started+1, d.subjects+len(all)
	for key := range all {
		if ours[key] != theirs[key] {
			note(key[1], cmp.Or(ours[key], "none"), cmp.Or(theirs[key], "none"))
		}
	}
}

func (d *differences) verdict() error {
	for _, text := range slices.Sorted(maps.Keys(d.unexpected)) {
		fmt.Printf("%s (%d times, first in %s)\n", text, len(d.unexpected[text]), d.unexpected[text][0])
	}
	fmt.Printf("%d of %d pod templates started under both systems; %d values were compared\n", d.started, d.cases, d.subjects)
	if len(d.unexpected) > 0 {
		return fmt.Errorf("%d differences between the systems are not documented", len(d.unexpected))
	}
	return nil
}
