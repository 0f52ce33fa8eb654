package cgroup

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"

	specs "github.com/opencontainers/runtime-spec/specs-go"
)

// The numbers of a pod of 500m CPU and 64Mi, on each kind of host.
var halfACPU = Limits{
	CPUShares: 512, CPUQuota: 50000, CPUPeriod: 100000, MemoryLimit: 64 << 20, HugepageLimits: map[string]uint64{"2MB": 4 << 20},
}

func TestPodFiles(t *testing.T) {
	for name, test := range map[string]struct {
		host   Host
		limits Limits
		want   string
	}{
		"v1": {
			Host{},
			halfACPU,
			"cpu/cpu.shares=512 cpu/cpu.cfs_period_us=100000 cpu/cpu.cfs_quota_us=50000 memory/memory.limit_in_bytes=67108864",
		},
		"v1 with huge pages": {
			Host{hugepages: []string{"1GB", "2MB"}},
			Limits{CPUShares: 2, HugepageLimits: halfACPU.HugepageLimits},
			"cpu/cpu.shares=2 hugetlb/hugetlb.1GB.limit_in_bytes=0 hugetlb/hugetlb.2MB.limit_in_bytes=4194304",
		},
		"v2": {
			Host{Unified: true, hugepages: []string{"2MB"}},
			halfACPU,
			"cpu/cpu.weight=59 cpu/cpu.max=50000 100000 memory/memory.max=67108864 hugetlb/hugetlb.2MB.max=4194304",
		},
		"v2 without limits": {Host{Unified: true}, Limits{CPUShares: 1024}, "cpu/cpu.weight=100"},
	} {
		var got []string
		for _, f := range test.host.podFiles("/picket/pod1-2", test.limits) {
			if f.cgroup != "/picket/pod1-2" {
				t.Errorf("%s: cgroup %s", name, f.cgroup)
			}
			got = append(got, f.controller+"/"+f.name+"="+f.value)
		}
		if s := strings.Join(got, " "); s != test.want {
			t.Errorf("%s:\n got %s\nwant %s", name, s, test.want)
		}
	}
}

func TestSliceProperties(t *testing.T) {
	if got, want := sliceProperties(halfACPU), []string{"CPUWeight=59", "CPUQuota=50%", "MemoryMax=67108864"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := sliceProperties(Limits{CPUShares: 2, CPUQuota: 1500, CPUPeriod: 100000}); !slices.Equal(got, []string{"CPUWeight=1", "CPUQuota=2%"}) {
		t.Errorf("got %q", got)
	}
}

func TestCPUWeight(t *testing.T) {
	for shares, want := range map[uint64]uint64{0: 1, 2: 1, 102: 17, 1024: 100, 2048: 174, 262144: 10000, 1 << 20: 10000} {
		if got := cpuWeight(shares); got != want {
			t.Errorf("%d shares: weight %d, want %d", shares, got, want)
		}
	}
}

// A container's cgroup is in its pod's, in the driver's notation.
func TestCgroupPaths(t *testing.T) {
	plain, systemd := Host{Unified: true}, Host{Unified: true, Systemd: true}
	if got := plain.Path("/picket/pod1-2", "1-2-web-0"); got != "/picket/pod1-2/1-2-web-0" {
		t.Errorf("cgroupfs: %s", got)
	}
	if got := systemd.Path("/picket/pod1-2", "1-2-web-0"); got != "picket-pod1_2.slice:cri-containerd:1-2-web-0" {
		t.Errorf("Systemd: %s", got)
	}
}

// What runc is told is the same on v1 and v2, which it translates itself; more is said where the host has more.
func TestSpecLimits(t *testing.T) {
	for name, test := range map[string]struct {
		host    Host
		unified string
		swap    bool
		huge    string
	}{
		"v1":           {Host{}, "map[]", false, "[]"},
		"v1 with swap": {Host{swap: true}, "map[]", true, "[]"},
		"v2": {
			Host{Unified: true, hugepages: []string{"1GB", "2MB"}}, "map[memory.oom.group:1]", false, "[{1GB 0} {2MB 4194304}]",
		},
		"v2 with swap": {Host{Unified: true, Systemd: true, swap: true}, "map[memory.oom.group:1 memory.swap.max:0]", false, "[]"},
	} {
		r := specLimits(test.host, halfACPU)
		if *r.CPU.Shares != 512 || *r.CPU.Quota != 50000 || *r.CPU.Period != 100000 || *r.Memory.Limit != 64<<20 {
			t.Errorf("%s: %+v %+v", name, r.CPU, r.Memory)
		}
		if got := r.Memory.Swap != nil && *r.Memory.Swap == 64<<20; got != test.swap || fmt.Sprint(r.HugepageLimits) != test.huge {
			t.Errorf("%s: swap limited %v, huge pages %v", name, got, r.HugepageLimits)
		}
		if got := fmt.Sprint(r.Unified); got != test.unified {
			t.Errorf("%s: %s", name, got)
		}
		if r := specLimits(test.host, Limits{}); r.Memory != nil || fmt.Sprint(r.Unified) != test.unified {
			t.Errorf("%s without limits: %+v %v", name, r.Memory, r.Unified)
		}
	}
	// The machine's memory controller can be missing where its files say that swap is counted.
	if r := specLimits(Host{Unified: true, swap: true, Missing: []string{"memory"}}, halfACPU); r.Memory != nil || r.Unified != nil {
		t.Errorf("v2 without memory controller: %+v %v", r.Memory, r.Unified)
	}
}

func specLimits(host Host, limits Limits) *specs.LinuxResources {
	l := &specs.Linux{Resources: &specs.LinuxResources{}}
	host.Apply(l, limits)
	return l.Resources
}

// A container that sees the host's cgroups mounts them anew. On v2 the kernel takes the options of that mount for the host's, too.
func TestCgroupMount(t *testing.T) {
	const listed = `24 30 0:22 / /sys rw,nosuid - sysfs sysfs rw
29 24 0:26 / /sys/fs/cgroup rw,nosuid,nodev,noexec,relatime shared:4 - cgroup2 cgroup2 rw,seclabel,nsdelegate,memory_recursiveprot
`
	mounts, err := mountinfo.GetMountsFromReader(strings.NewReader(listed), firstUnifiedRoot)
	if err != nil {
		t.Fatal(err)
	}
	host := Host{Unified: true, options: cgroupOptions(mounts)}
	for name, test := range map[string]struct {
		host       Host
		privileged bool
		want       string
	}{
		"its own":        {host, false, "nosuid noexec nodev relatime ro"},
		"the host's":     {host, true, "nosuid noexec nodev relatime rw nsdelegate memory_recursiveprot"},
		"the host's, v1": {Host{options: cgroupOptions(nil)}, true, "nosuid noexec nodev relatime rw"},
	} {
		if got := strings.Join(test.host.Mount(test.privileged, false).Options, " "); got != test.want {
			t.Errorf("%s: %s, want %s", name, got, test.want)
		}
	}
	if got := strings.Join(host.Mount(false, true).Options, " "); got != "nosuid noexec nodev relatime ro nsdelegate memory_recursiveprot" {
		t.Errorf("in the host's namespace without privileges: %s", got)
	}
}

// Only a privileged container may write to the host's cgroups.
func TestCgroupBindMount(t *testing.T) {
	for writable, want := range map[bool]string{true: "rw", false: "ro"} {
		if got := BindMount(writable); got.Type != "bind" || got.Source != "/sys/fs/cgroup" || !slices.Contains(got.Options, want) {
			t.Errorf("got %+v, want a bind mount with the option %s", got, want)
		}
	}
}

func TestHugepageName(t *testing.T) {
	for kilobytes, want := range map[int]string{64: "64KB", 2048: "2MB", 1 << 20: "1GB"} {
		if got := hugepageName(kilobytes); got != want {
			t.Errorf("%d: %s", kilobytes, got)
		}
	}
}
