package main

import (
	"fmt"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"syscall"
	"time"
)

// collectOften starts a garbage collection when the heap has grown by half, not only when it has doubled. The agent is mostly idle,
// on hosts whose memory is needed by others: a smaller resident set is worth a little CPU time. GOGC overrides it.
func collectOften() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(50)
	}
}

const (
	// returnEvery is how often memory is returned. It is also the interval of the agent's checks of containerd and the host, which count from its
	// start: returnAfter later they are done.
	returnEvery = 10 * time.Second
	returnAfter = time.Second
)

// burst is how many bytes the agent allocates between two checks, at least, if it has worked. An idle one allocates less.
const burst = 2 << 20

// returnMemory returns memory to the host: Go keeps free memory for long, and the kernel the pages of the program. Free memory costs a garbage
// collection, so it is returned only when a burst of work is over, such as the start. Call it when the agent is ready. It returns when done is closed.
func returnMemory(done <-chan struct{}) {
	select {
	case <-done:
		return
	case <-time.After(returnAfter):
	}
	tick := time.NewTicker(returnEvery)
	defer tick.Stop()
	program := programMappings()
	allocated := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	for last, worked := uint64(0), false; ; {
		select {
		case <-done:
			return
		case <-tick.C:
		}
		metrics.Read(allocated)
		now := allocated[0].Value.Uint64()
		works := now-last >= burst
		if worked && !works {
			debug.FreeOSMemory()
		}
		unmap(program)
		last, worked = now, works
	}
}

// unmap drops the pages of the program's own file, code and constants, from the process. Most of them are needed only at the start (tables of
// protobuf and Kubernetes types), while pods change, or because the kernel maps 16 pages where one is read. They stay in the page cache, where
// the kernel may now drop them; pages that are used again cost a minor fault each, a few hundred for an idle agent. If it fails, only memory is
// lost.
func unmap(program []mapping) {
	for _, m := range program {
		_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, m.start, m.length, syscall.MADV_DONTNEED)
	}
}

type mapping struct{ start, length uintptr }

// programMappings returns where the program's own file is mapped and cannot be written: what is there equals the file's content.
func programMappings() []mapping {
	self, err := os.Executable()
	if err != nil {
		return nil
	}
	maps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return nil
	}
	return mappingsOf(maps, self)
}

// mappingsOf returns the parts of /proc/self/smaps that map the file, are not writable and were never written. The loader of a
// position-independent program writes addresses into a part and then protects it.
func mappingsOf(smaps []byte, file string) (list []mapping) {
	var start, end uintptr // of the part that the lines describe; 0 for one that does not count
	for line := range strings.Lines(string(smaps)) {
		switch fields := strings.Fields(line); {
		case len(fields) >= 6 && fields[5] == file && !strings.Contains(fields[1], "w"):
			_, _ = fmt.Sscanf(fields[0], "%x-%x", &start, &end)
		case len(fields) > 1 && fields[0] == "Anonymous:":
			if fields[1] == "0" && end > start {
				list = append(list, mapping{start, end - start})
			}
			start, end = 0, 0
		}
	}
	return list
}
