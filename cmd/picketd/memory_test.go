package main

import (
	"os"
	goruntime "runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// fileKB is how much of files this process has in memory.
func fileKB(t *testing.T) int {
	t.Helper()
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(status)) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "RssFile:" {
			n, err := strconv.Atoi(f[1])
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
	}
	t.Fatal("no RssFile")
	return 0
}

func TestProgramIsUnmappedAndGoesOn(t *testing.T) {
	before := fileKB(t)
	unmap(programMappings())
	if after := fileKB(t); after >= before {
		t.Errorf("%d kB of files were in memory, now %d", before, after)
	}
	// Whatever is called now comes back from the file.
	if strings.ToUpper("it goes on") != "IT GOES ON" {
		t.Error("the program does not go on")
	}
}

// Free memory is returned when a burst of work is over, such as the start, and the program's pages after each of the agent's regular checks.
func TestMemoryIsReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		done := make(chan struct{})
		defer close(done)
		go returnMemory(done)
		checks := time.Tick(returnEvery)
		for _, c := range []struct {
			what         string
			works, freed bool
		}{
			{"the start", true, false},
			{"the end of the start", false, true},
			{"nothing", false, false},
			{"later work", true, false},
			{"its end", false, true},
		} {
			<-checks
			synctest.Wait()
			if c.works {
				work = make([]byte, burst)
			}
			useProgram(t)
			used, collected := fileKB(t), collections()
			time.Sleep(returnAfter)
			synctest.Wait()
			if after := fileKB(t); after > used/2 {
				t.Errorf("after %s: %d kB of files were in memory, now %d", c.what, used, after)
			}
			if freed := collections() > collected; freed != c.freed {
				t.Errorf("after %s: free memory is returned: %t", c.what, freed)
			}
		}
	})
}

// collections is how often free memory was returned.
func collections() uint32 {
	var m goruntime.MemStats
	goruntime.ReadMemStats(&m)
	return m.NumForcedGC
}

var work []byte

// useProgram brings all of the program into memory.
func useProgram(t *testing.T) {
	t.Helper()
	for _, m := range programMappings() {
		if _, _, err := syscall.Syscall(syscall.SYS_MADVISE, m.start, m.length, unix.MADV_POPULATE_READ); err != 0 {
			t.Skip("the kernel does not populate mappings:", err)
		}
	}
}

func TestOnlyWhatEqualsTheFileIsUnmapped(t *testing.T) {
	const maps = `00400000-013c6000 r-xp 00000000 fe:00 1 /bin/picketd
Rss:      9728 kB
Anonymous:   0 kB
013c6000-024fc000 r--p 00fc6000 fe:00 1 /bin/picketd
Anonymous:   0 kB
024fc000-02500000 r--p 020fc000 fe:00 1 /bin/picketd
Anonymous:  16 kB
02500000-0259e000 rw-p 02100000 fe:00 1 /bin/picketd
Anonymous:   0 kB
7f0000000000-7f0000001000 r--p 00000000 fe:00 2 /lib/other
Anonymous:   0 kB
7f0000002000-7f0000003000 r--p 00000000 00:00 0
Anonymous:   0 kB
nonsense
`
	want := []mapping{{0x400000, 0xfc6000}, {0x13c6000, 0x1136000}}
	if got := mappingsOf([]byte(maps), "/bin/picketd"); !slices.Equal(got, want) {
		t.Errorf("%x", got)
	}
}
