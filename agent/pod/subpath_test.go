//go:build realhost

package pod

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// withoutOpenat2 has a test's process do without the system call.
const withoutOpenat2 = "PICKET_TEST_WITHOUT_OPENAT2"

func init() {
	if os.Getenv(withoutOpenat2) == "" {
		return
	}
	if err := forbidOpenat2(); err != nil {
		panic(err)
	}
}

// forbidOpenat2 has the kernel say that it does not know openat2, as one before 5.6 does.
func forbidOpenat2() error {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_OPENAT2, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program))); errno != 0 {
		return errno
	}
	if _, err := unix.Openat2(unix.AT_FDCWD, "/", &unix.OpenHow{Flags: unix.O_PATH}); !errors.Is(err, unix.ENOSYS) {
		return errors.New("openat2 still works")
	}
	return nil
}

// Ubuntu 20.04 and RHEL 8 have kernels without openat2.
func TestSubPathWithoutOpenat2(t *testing.T) {
	cmd := exec.Command(os.Args[0], "-test.run=^TestSubPath$", "-test.v")
	cmd.Env = append(os.Environ(), withoutOpenat2+"=1")
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: TestSubPath ") {
		t.Errorf("%v\n%s", err, out)
	}
}
