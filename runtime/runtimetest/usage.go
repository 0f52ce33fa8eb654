package runtimetest

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// CPUTime returns the processor time that a process has used, in user and kernel mode.
func CPUTime(b testing.TB, pid int) time.Duration {
	b.Helper()
	text := readProc(b, pid, "stat")
	fields := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
	var ticks int64
	for _, f := range fields[11:13] { // utime, stime
		n, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			b.Fatal(err)
		}
		ticks += n
	}
	return time.Duration(ticks) * (time.Second / 100) // USER_HZ
}

// StatusKB returns one value of /proc/<pid>/status.
func StatusKB(b *testing.B, pid int, key string) float64 {
	b.Helper()
	for line := range strings.Lines(readProc(b, pid, "status")) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == key+":" {
			n, _ := strconv.ParseFloat(f[1], 64)
			return n
		}
	}
	b.Fatalf("no %s of process %d", key, pid)
	return 0
}

// PrivateKB returns the memory that a process shares with no other process.
func PrivateKB(b testing.TB, pid int) (sum float64) {
	b.Helper()
	for line := range strings.Lines(readProc(b, pid, "smaps_rollup")) {
		if f := strings.Fields(line); len(f) > 1 && strings.HasPrefix(f[0], "Private_") {
			n, _ := strconv.ParseFloat(f[1], 64)
			sum += n
		}
	}
	return sum
}

// ProcessesOf returns the running processes of a program whose arguments contain part.
func ProcessesOf(b testing.TB, program, part string) (pids []int) {
	b.Helper()
	for _, pid := range allPIDs() {
		args, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "cmdline"))
		if err == nil && bytes.Contains(args, []byte(program)) && bytes.Contains(args, []byte(part)) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// Median sorts a list and returns its middle element.
func Median(list []time.Duration) time.Duration {
	slices.Sort(list)
	return list[len(list)/2]
}

func readProc(b testing.TB, pid int, name string) string {
	b.Helper()
	text, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), name))
	if err != nil {
		b.Fatal(err)
	}
	return string(text)
}
