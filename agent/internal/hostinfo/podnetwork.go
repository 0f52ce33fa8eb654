package hostinfo

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	// NetSysctls is the directory of the host's network settings.
	NetSysctls = "/proc/sys/net"
	// maxSysctl and maxCNIConf are the bytes of a file that are compared.
	maxSysctl, maxCNIConf = 128, 64 << 10
)

// PodNetworkInputs returns a hash of the host's settings that a pod's network copies when it is created: the sysctls that a new network
// namespace inherits, and the CNI configuration (a file, a directory of files, or "" for none).
func PodNetworkInputs(sysctls, cniConf string) string {
	inherited := []string{"ipv4/conf/all", "ipv4/conf/default", "ipv4/tcp_rmem", "ipv4/tcp_wmem", "ipv4/tcp_congestion_control"}
	if mode, _ := os.ReadFile(filepath.Join(sysctls, "core/devconf_inherit_init_net")); string(mode) == "1\n" || string(mode) == "3\n" {
		inherited = append(inherited, "ipv6/conf/all", "ipv6/conf/default")
	}
	sum, buffer := sha256.New(), make([]byte, maxSysctl)
	for _, name := range inherited {
		describeFiles(sum, filepath.Join(sysctls, name), buffer)
	}
	if cniConf != "" {
		describeFiles(sum, cniConf, make([]byte, maxCNIConf))
	}
	return hex.EncodeToString(sum.Sum(nil))
}

// describeFiles writes the name and the content of a file, or of each file of a directory, up to the size of the buffer. For a file that
// cannot be read it writes the error. It uses few system calls, because the new pod of an update waits for it.
func describeFiles(out io.Writer, path string, buffer []byte) {
	dir, names := unix.AT_FDCWD, []string{path}
	if entries, err := os.ReadDir(path); err == nil {
		if dir, err = unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0); err != nil {
			fmt.Fprintln(out, path, err)
			return
		}
		defer func() { _ = unix.Close(dir) }()
		names = nil
		for _, e := range entries {
			names = append(names, e.Name())
		}
	}
	for _, name := range names {
		n := 0
		fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err == nil {
			n, err = unix.Read(fd, buffer)
			_ = unix.Close(fd)
		}
		fmt.Fprintf(out, "%s %v %q\n", name, err, buffer[:max(n, 0)])
	}
}
