package simtest

import (
	"os"
	goruntime "runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/testkit/longtest"
)

// RunHosts is Run for simulated hosts, which write files and connect with TLS. It collects garbage less often, and calls UseMemoryDisk.
// Quick tests also leave ML-KEM out of the key exchange; the other tiers keep it, because bounds on traffic depend on the size of a
// handshake. These settings apply to the whole process, so the test cannot be parallel, except below ParallelHosts.
func RunHosts(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if !parallel.Load() {
		prepareProcess(t, longtest.Enabled())
		if !longtest.Soak() { // a second thread mostly spins while virtual time advances
			defer goruntime.GOMAXPROCS(goruntime.GOMAXPROCS(1))
		}
	}
	Run(t, f)
}

var parallel atomic.Bool

// ParallelHosts lets parallel subtests of t call RunHosts. They cannot measure traffic.
func ParallelHosts(t *testing.T) {
	prepareProcess(t, false)
	parallel.Store(true)
	t.Cleanup(func() { parallel.Store(false) })
}

func prepareProcess(t *testing.T, fullHandshakes bool) {
	before := debug.SetGCPercent(400)
	t.Cleanup(func() { debug.SetGCPercent(before) })
	UseMemoryDisk(t)
	if !fullHandshakes {
		t.Setenv("GODEBUG", "tlsmlkem=0,"+os.Getenv("GODEBUG"))
	}
}

// UseMemoryDisk puts t.TempDir on a tmpfs, where fsync costs nothing. It does nothing if the tmpfs is small, as in many containers.
func UseMemoryDisk(t *testing.T) {
	const dir, needed = "/dev/shm", 2 << 30
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) == nil && int64(fs.Bavail)*fs.Bsize >= needed && unix.Access(dir, unix.W_OK) == nil {
		t.Setenv("GOTMPDIR", dir)
	}
}

// SkipUnlessMountsWork skips a simulation whose pods have subPath or Secret volumes, unless this process may mount. Root in an ordinary
// container may not.
func SkipUnlessMountsWork(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
		t.Skipf("the pods' volumes need the right to mount: %v", err)
	}
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
		t.Fatal(err)
	}
}
