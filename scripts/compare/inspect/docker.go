package main

import (
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// inspectForDocker adds what the flags of docker run can change. The arguments are arbitrary; those that are paths are described.
func inspectForDocker() {
	put("process arguments", fmt.Sprintf("%q", os.Args))
	terminal, _ := os.Readlink("/proc/self/fd/0")
	put("process has a terminal", strings.HasPrefix(terminal, "/dev/pts/"))
	for _, kind := range []string{"cgroup", "ipc", "net", "pid", "user", "uts"} {
		link, _ := os.Readlink("/proc/self/ns/" + kind)
		put("namespace "+kind, link)
	}
	put("cgroup memory/memory.soft_limit_in_bytes", read("/sys/fs/cgroup/memory/memory.soft_limit_in_bytes"))
	put("hosts for db", slices.DeleteFunc(slices.Collect(strings.Lines(read("/etc/hosts"))), func(line string) bool { return !strings.HasSuffix(line, "db\n") }))
	put("resolver", slices.Sorted(strings.Lines(read("/etc/resolv.conf"))))
	for _, path := range append(os.Args[1:], "/dev/shm") {
		if filepath.IsAbs(path) {
			printVolume(path)
		}
	}
	printMountPoints()
	printFirstProcess()
	printSignals()
	if file := os.Getenv("INSPECT_CHECKED"); file != "" {
		put("the image's health check runs", appears(file))
	}
	put("started", true)
	time.Sleep(time.Hour)
}

// kernelMount matches the mounts whose files are the kernel's or the host's.
var kernelMount = regexp.MustCompile(`^/(proc|sys|host)/|^/dev/(pts|mqueue|console)`)

// printMountPoints prints the mode and the owner of everything that is mounted.
func printMountPoints() {
	for line := range strings.Lines(read("/proc/self/mountinfo")) {
		if fields := strings.Fields(line); len(fields) > 5 && !kernelMount.MatchString(fields[4]) {
			printFiles(fields[4], 0)
		}
	}
}

// printFirstProcess describes process 1, to which entrypoints and cron jobs send signals and output.
func printFirstProcess() {
	put("process 1 name", read("/proc/1/comm"))
	put("process 1 is the parent", os.Getppid() == 1)
	printFiles("/proc/1", 0)

	output, err := os.OpenFile("/proc/1/fd/1", os.O_WRONLY, 0)
	put("process 1 takes output", err == nil)
	_ = output.Close() // nothing was written
}

func printSignals() {
	for _, match := range regexp.MustCompile(`(?m)^(SigIgn):(.*)`).FindAllStringSubmatch(read("/proc/self/status"), -1) {
		put("process "+match[1], match[2])
	}
	if os.Getpid() != 1 && os.Getppid() != 1 { // process 1 may be the host's
		return
	}

	for _, sent := range []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGTERM, syscall.SIGWINCH} {
		received := make(chan os.Signal, 1)
		signal.Notify(received, sent)
		err := syscall.Kill(1, sent)
		select {
		case <-received:
			put("signal "+sent.String()+" to process 1", "arrives")
		case <-time.After(5 * time.Second):
			put("signal "+sent.String()+" to process 1", fmt.Sprint("is lost: ", err))
		}
		signal.Stop(received)
	}
}

// appears reports whether a file exists before a health check with Docker's default interval must have run.
func appears(file string) bool {
	for end := time.Now().Add(35 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if _, err := os.Stat(file); err == nil {
			return true
		}
	}
	return false
}

func printVolume(path string) {
	printFiles(path, 2)
	var system syscall.Statfs_t
	if syscall.Statfs(path, &system) != nil || system.Type == unix.PROC_SUPER_MAGIC { // reading some files of /proc never ends
		return
	}
	if system.Type == unix.TMPFS_MAGIC && system.Flags&syscall.MS_RDONLY == 0 {
		put("size "+path, int64(system.Blocks)*system.Bsize)
	}
	for _, pattern := range []string{"", "/*", "/*/*"} {
		names, _ := filepath.Glob(path + pattern)
		for _, name := range names {
			if info, err := os.Stat(name); err == nil && info.Mode()&fs.ModeType == 0 && !strings.Contains(name, "/..") {
				put("content "+name, read(name))
			}
		}
	}
}
