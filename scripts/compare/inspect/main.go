// Command inspect prints what a container has been given, as lines of a subject, a tab and a value. It changes nothing on the host. Its
// first argument is "exit" or "stay"; the others are the paths of volumes.
package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	if counter := os.Getenv("INSPECT_STARTS"); counter != "" {
		countStarts(counter)
		return
	}
	printProcess()
	printMounts()
	if os.Getenv("INSPECT_DOCKER") != "" {
		inspectForDocker()
		return
	}
	for _, dir := range append(os.Args[2:], "/dev", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf", accountDir) {
		printFiles(dir, 2)
	}
	if address := os.Getenv("INSPECT_KUBELET"); address != "" {
		printKubelet(address)
	}
	put("started", true)
	if os.Args[1] == "stay" {
		time.Sleep(time.Hour)
	}
}

const accountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

func put(subject string, value any) {
	fmt.Printf("%s\t%.1000s\n", subject, strings.Join(strings.Fields(fmt.Sprint(value)), " "))
}

// read returns the content of a file, or the error.
func read(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

func printProcess() {
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		put("env "+name, value)
	}
	compared := regexp.MustCompile(`(?m)^(Umask|Uid|Gid|Groups|Cap\w+|NoNewPrivs|Seccomp):(.*)`)
	for _, match := range compared.FindAllStringSubmatch(read("/proc/self/status"), -1) {
		put("process "+match[1], match[2])
	}
	dir, _ := os.Getwd()
	put("process directory", dir)
	put("process is first", os.Getpid() == 1)
	for _, name := range []string{"self/limits", "self/oom_score_adj", "sys/kernel/hostname", "sys/net/ipv4/ip_unprivileged_port_start", "sys/net/ipv4/ping_group_range"} {
		put("process "+name, read("/proc/"+name))
	}
	for _, name := range []string{"cpu/cpu.shares", "cpu/cpu.cfs_quota_us", "memory/memory.limit_in_bytes", "memory/memory.memsw.limit_in_bytes", "pids/pids.max", "devices/devices.list"} {
		put("cgroup "+name, slices.Sorted(strings.Lines(read("/sys/fs/cgroup/"+name))))
	}
}

// ownMounts matches the mounts of the two systems, which a pod sees through a hostPath.
var ownMounts = regexp.MustCompile(`/(docker|kubelet|picket|containerd|netns)/`)

func printMounts() {
	digits := regexp.MustCompile(`:\d+`)
	for line := range strings.Lines(read("/proc/self/mountinfo")) {
		before, after, _ := strings.Cut(line, " - ")
		if fields := strings.Fields(before); len(fields) > 5 && !ownMounts.MatchString(fields[4]) {
			put("mount "+fields[4], strings.Fields(after)[0]+" "+digits.ReplaceAllString(strings.Join(fields[5:], " "), ""))
		}
	}
}

func printFiles(path string, depth int) {
	info, err := os.Stat(path)
	if err != nil {
		put("file "+path, err)
		return
	}
	stat := info.Sys().(*syscall.Stat_t)
	put("file "+path, fmt.Sprintf("%s %d:%d", info.Mode(), stat.Uid, stat.Gid))
	if depth == 0 || !info.IsDir() {
		return
	}
	entries, _ := os.ReadDir(path) // the mode shows that it is unreadable
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), "..") && path != "/dev/fd" {
			printFiles(filepath.Join(path, e.Name()), depth-1)
		}
	}
}
