package cgroup

import (
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
	"time"
)

func TestUsage(t *testing.T) {
	root, files := t.TempDir(), fstest.MapFS{
		"cpuacct/picket/pod1-2/c/cpuacct.usage":        {Data: []byte("1000\n")},
		"memory/picket/pod1-2/c/memory.usage_in_bytes": {Data: []byte("2\n")},
		"memory/picket/pod1-2/c/memory.stat":           {Data: []byte("rss 9\ntotal_rss_huge 9\ntotal_rss 4\ntotal_pgfault 5\ntotal_pgmajfault 6\ntotal_inactive_file 3\n")},
	}
	for _, dir := range []string{"picket/pod1-2/c/", "picket.slice/picket-pod1_2.slice/cri-containerd-c.scope/"} {
		files[dir+"cpu.stat"] = &fstest.MapFile{Data: []byte("usage_usec 1\nuser_usec 9\n")}
		files[dir+"memory.current"] = &fstest.MapFile{Data: []byte("2\n")}
		files[dir+"memory.stat"] = &fstest.MapFile{Data: []byte("anon 4\ninactive_anon 9\ninactive_file 3\npgfault 5\npgmajfault 6\n")}
	}
	if err := os.CopyFS(root, files); err != nil {
		t.Fatal(err)
	}
	want := Usage{CPU: time.Microsecond, Memory: 2, InactiveFile: 3, Anonymous: 4, PageFaults: 5, MajorPageFaults: 6}
	for _, host := range []Host{{}, {Unified: true}, {Unified: true, Systemd: true}} {
		if got, err := host.usageBelow(root, "1-2", "c"); err != nil || got != want {
			t.Errorf("%+v: got %+v, %v", host, got, err)
		}
		if _, err := host.usageBelow(root, "1-2", "other"); err == nil {
			t.Errorf("%+v: a missing cgroup is no error", host)
		}
	}
}

func TestAPodKeepsItsCgroup(t *testing.T) {
	root := t.TempDir()
	for _, dir := range []string{"cpu/picket/podold", "picket/podold", "picket.slice/picket-podold.slice"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	systemd := Host{Unified: true, Systemd: true}
	for _, h := range []Host{{}, {Unified: true}, systemd} {
		if old, fresh := h.parentBelow(root, "old"), h.parentBelow(root, "new"); old != "/picket/podold" || fresh != "/picket/kubepods/podnew" {
			t.Errorf("%+v: %s and %s", h, old, fresh)
		}
	}
	const want = "/picket.slice/picket-kubepods.slice/picket-kubepods-pod1_2.slice/cri-containerd-c.scope"
	if got := systemd.containerDir("/picket/kubepods/pod1-2", "c"); got != want {
		t.Error(got)
	}
}
