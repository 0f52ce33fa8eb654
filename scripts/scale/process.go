package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/scripts/lab"
)

// process is an agent or a bare member. It is observed through /proc and its log, which costs it nothing and works while it is starved.
type process struct {
	host    *lab.Host
	pid     int
	logFile string

	// Only the goroutine that runs the phases uses these.
	logOffset       int64
	failures, joins int

	mu   sync.Mutex
	peak int // of the open peer connections since takePeak
}

// readLog counts the events in the new lines of the log. No host of the lab really fails, so every failure is false.
func (p *process) readLog() {
	f, err := os.Open(p.logFile)
	if err != nil {
		return
	}
	defer f.Close()
	text, _ := io.ReadAll(io.NewSectionReader(f, p.logOffset, 1<<40))
	text = text[:bytes.LastIndexByte(text, '\n')+1]
	p.logOffset += int64(len(text))
	p.failures += bytes.Count(text, []byte("host is unreachable"))
	p.joins += bytes.Count(text, []byte("host is reachable"))
}

// read returns a file of the process in /proc. It is empty if the process has exited, which fleet.finish reports.
func (p *process) read(name string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.pid, name))
	return string(text)
}

// cpu returns the CPU time of all threads, without child processes. Unlike /proc, the clock is not rounded to 10 ms.
func (p *process) cpu() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(int32(^p.pid<<3|2), &t) // the ID is that of clock_getcpuclockid(3)
	return time.Duration(t.Nano())
}

// sent returns the counters of the host's interface, which include all headers.
func (p *process) sent() (size, packets float64) {
	fields := fieldsAfter(p.read("net/dev"), "eth0:")
	return number(fields, 8), number(fields, 9)
}

func (p *process) received() float64 { return number(fieldsAfter(p.read("net/dev"), "eth0:"), 0) }

func (p *process) privateMB() float64 {
	return number(fieldsAfter(p.read("status"), "RssAnon:"), 0) / 1024
}

// sampleConnections updates the peak. It reads a counter, because the kernel walks the sockets of all namespaces to list those of one.
func (p *process) sampleConnections() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.peak = max(p.peak, int(snmpValue(p.read("net/snmp"), "Tcp:", "CurrEstab")))
}

func (p *process) takePeak() int {
	p.sampleConnections()
	p.mu.Lock()
	defer p.mu.Unlock()
	peak := p.peak
	p.peak = 0
	return peak
}

// snmpValue returns a counter of /proc/net/snmp, which has a line of names and a line of values for each protocol.
func snmpValue(text, protocol, name string) float64 {
	_, rest, _ := strings.Cut(text, "\n"+protocol)
	names, rest, _ := strings.Cut(rest, "\n")
	return number(fieldsAfter(rest, protocol), slices.Index(strings.Fields(names), name))
}

// fieldsAfter returns the fields between the first occurrence of key and the end of its line.
func fieldsAfter(text, key string) []string {
	_, rest, _ := strings.Cut(text, key)
	line, _, _ := strings.Cut(rest, "\n")
	return strings.Fields(line)
}

func number(fields []string, i int) float64 {
	if i < 0 || i >= len(fields) {
		return 0
	}
	n, _ := strconv.ParseFloat(fields[i], 64)
	return n
}
