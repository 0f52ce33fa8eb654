package hostinfo

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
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
		describeFiles(sum, sysctlFiles(filepath.Join(sysctls, name)), buffer)
	}
	if cniConf != "" {
		files := openFiles(cniConf)
		describeFiles(sum, files, make([]byte, maxCNIConf))
		for _, f := range files {
			_ = f.Close() // it was only read
		}
	}
	return hex.EncodeToString(sum.Sum(nil))
}

// openSysctls has a func() []*os.File for each path of sysctlFiles.
var openSysctls sync.Map

// sysctlFiles is openFiles for sysctls. The files stay open, because the new pod of an update waits for the comparison, and to open them
// takes much longer than to read them.
func sysctlFiles(path string) []*os.File {
	open, _ := openSysctls.LoadOrStore(path, sync.OnceValue(func() []*os.File { return openFiles(path) }))
	return open.(func() []*os.File)()
}

// openFiles opens a regular file, or those of a directory. It leaves out a file that cannot be opened, as a new network does.
func openFiles(path string) (files []*os.File) {
	paths := []string{path}
	if entries, err := os.ReadDir(path); err == nil {
		paths = nil
		for _, e := range entries {
			paths = append(paths, filepath.Join(path, e.Name()))
		}
	}
	for _, path := range paths {
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			continue
		}
		if f, err := os.Open(path); err == nil {
			files = append(files, f)
		}
	}
	return files
}

// describeFiles writes the name and the content of each file, up to the size of the buffer, and the error that ended the read.
func describeFiles(out io.Writer, files []*os.File, buffer []byte) {
	for _, f := range files {
		n, err := f.ReadAt(buffer, 0)
		fmt.Fprintf(out, "%s %v %q\n", f.Name(), err, buffer[:n])
	}
}
