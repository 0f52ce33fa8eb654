package hostinfo

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// writer writes files below a directory.
func writer(t *testing.T, dir string) func(name, content string) {
	return func(name, content string) {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestMeasure(t *testing.T) {
	dir := t.TempDir()
	write := writer(t, dir)
	write("meminfo", "MemTotal:        8000 kB\nMemFree:          100 kB\nMemAvailable:    5000 kB\nActive(file):    3000 kB\nInactive(file):   200 kB\n"+
		"AnonPages: 2000 kB\nCached: 3100 kB\nBuffers: 100 kB\nSReclaimable: 2700 kB\n")
	if got := memorySupply(dir); got != (Supply{8000 << 10, 3000 << 10}) {
		t.Errorf("memory: %+v", got)
	}
	write("sys/kernel/pid_max", "32768\n")
	write("sys/kernel/threads-max", "30000\n")
	write("loadavg", "0.50 0.40 0.30 2/345 6789\n")
	if got := pidSupply(dir); got != (Supply{30000, 29655}) {
		t.Errorf("process ids: %+v", got)
	}
	if got := pidSupply(dir + "/nowhere"); got != (Supply{}) {
		t.Errorf("process ids of nothing: %+v", got)
	}
	// This machine has some of everything.
	m := Measure(dir, dir)
	for i, s := range []Supply{m.Memory, m.Nodefs, m.Imagefs, m.PIDs} {
		if s.Total <= 0 || s.Free <= 0 || s.Free > s.Total {
			t.Errorf("%d: %+v", i, s)
		}
	}
	if m := Measure(dir, ""); m.Imagefs.Total != 0 {
		t.Errorf("%+v", m.Imagefs)
	}
}

func TestUsageOfTheHost(t *testing.T) {
	proc, at := t.TempDir(), time.Unix(1e9, 0)
	write := writer(t, proc)
	m := NewMeter(func(context.Context) (map[string]Used, error) {
		used, err := UsedByHost(proc, at)
		return map[string]Used{"": used}, err
	})
	look := func() (corev1.ResourceList, error) {
		rates, _, err := m.Measure(t.Context(), at)
		return rates[""], err
	}
	if _, err := look(); err == nil {
		t.Error("an unreadable /proc is no error")
	}
	write("meminfo", "MemTotal: 4096 kB\nMemFree: 1024 kB\nCached: 3072 kB\nActive(file): 1 kB\nInactive(file): 1024 kB\n")
	write("stat", "cpu  100 10 50 99999 1000 5 5 777 0 0\ncpu0 1 2 3 4\n")
	if _, err := look(); err != nil {
		t.Fatal(err)
	}
	// 10 s later user, nice, system, irq and softirq have had 300 more ticks of 10 ms: 0.3 cores. Idle, iowait and steal do not count.
	at = at.Add(10 * time.Second)
	write("stat", "cpu  300 20 100 199999 2000 25 25 7777 0 0\n")
	used, err := look()
	if err != nil || used.Cpu().String() != "300m" || used.Memory().String() != "2Mi" {
		t.Errorf("%v %v", used, err)
	}
}

func TestLinkSpeed(t *testing.T) {
	dir := t.TempDir()
	write := writer(t, dir)
	write("eth0/speed", "10000\n")
	write("eth1/speed", "-1\n")
	write("eth0/device/vendor", "0x8086\n")
	write("eth1/device/vendor", "0x1af4\n")
	write("tun0/speed", "10\n") // older kernels report this for every tun and tap device
	write("br0/speed", "10\n")
	write("br0/lower_tap0/speed", "10\n")
	write("br0/lower_eth2/speed", "100\n")
	write("br0/lower_eth2/device/vendor", "0x8086\n")
	for name, want := range map[string]int64{"eth0": 1_250_000_000, "eth1": 125_000_000, "tun0": 125_000_000, "br0": 12_500_000, "": 125_000_000} {
		if got := linkSpeed(dir, name); got != want {
			t.Errorf("%q: %d bytes per second, not %d", name, got, want)
		}
	}
	if name := interfaceOf("127.0.0.1"); name != "lo" {
		t.Errorf("127.0.0.1 is of %q", name)
	}
}
