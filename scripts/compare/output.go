package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	// burstBytes is the output of one round: five files of every system.
	burstBytes = 50_000_000
	// keptLogFiles is high enough that no system deletes a file, so that the lines can be counted.
	keptLogFiles = "1000"
	// lineEnd is at the end of each line, and no log format escapes it.
	lineEnd = " end-of-line"
	// quietPeriod exceeds the interval at which the kubelet rotates.
	quietPeriod = 4 * time.Second
)

// outputLines returns burstBytes in lines of a length, which compress like an access log.
func outputLines(length int) string {
	random := rand.New(rand.NewPCG(1, 1))
	var all, line []byte
	for range burstBytes / length {
		for line = line[:0]; len(line) < length; {
			line = fmt.Appendf(line, `level=info msg="request served" id=%08x took=%dus path=/things/%d `, random.Uint32(), random.IntN(1e4), random.IntN(1e6))
		}
		all = append(append(all, line[:length-len(lineEnd)-1]...), lineEnd+"\n"...)
	}
	return string(all)
}

// measureOutput lets the daemon of one host print as fast as it can. The first burst of each length does not count, because a system
// may compress a file only at the next rotation.
func (f *fleet) measureOutput(ctx context.Context, r *results) error {
	const file = recordDir + "/output"
	if err := errors.Join(f.create(ctx, "output", file), f.awaitProbes(ctx, 1)); err != nil {
		return err
	}
	h, bursts, printed := f.hosts[hostCount-1], 0, 0
	for _, size := range []struct {
		length    int
		cpu, rate *row
	}{{100, rowShortCPU, rowShortRate}, {4000, rowLongCPU, rowLongRate}} {
		if err := h.write(file+".output", outputLines(size.length)); err != nil {
			return err
		}
		lines := burstBytes / size.length
		for _, counts := range []bool{false, true} {
			bursts, printed = bursts+1, printed+lines
			took, cpu, err := h.printBurst(ctx, file, bursts)
			if err != nil {
				return err
			}
			if counts {
				r.add(f.contender, size.cpu, cpu.Seconds()*1e9/burstBytes)
				r.add(f.contender, size.rate, float64(lines)/took.Seconds()/1000)
			}
		}
	}
	if logged, err := h.countLoggedLines(); err != nil || logged != printed {
		return errors.Join(fmt.Errorf("the logs have %d of %d lines", logged, printed), err)
	}
	return f.remove(ctx, "output")
}

// printBurst returns how long the daemon needs for its nth burst, and the CPU time of the host until it is quiet again.
func (m *machine) printBurst(ctx context.Context, file string, n int) (took, cpu time.Duration, err error) {
	before, err := m.cgroup.cpuTime()
	if err != nil {
		return 0, 0, err
	}
	if _, err := m.signalProbe(syscall.SIGUSR1); err != nil {
		return 0, 0, err
	}
	records, err := awaitStarts(ctx, []*machine{m}, file+".printed", n)
	if err != nil {
		return 0, 0, err
	}
	var after time.Duration
	err = await(ctx, 0, func() (err error) {
		after, err = m.cgroup.cpuTime()
		slept := sleep(ctx, quietPeriod)
		later, laterErr := m.cgroup.cpuTime()
		if later-after > quietPeriod/25 {
			return errors.New("the host stays busy")
		}
		return errors.Join(err, slept, laterErr)
	})
	return records[0].stops[n-1].Sub(records[0].starts[n-1]), after - before, err
}

// countLoggedLines reads the files of picket, the kubelet and Docker.
func (m *machine) countLoggedLines() (lines int, err error) {
	pods, _ := filepath.Glob(m.dir + "/var/log/pods/*/*/*.log*")
	containers, _ := filepath.Glob(m.dir + "/var/lib/docker/containers/*/*.log*")
	for _, file := range append(pods, containers...) {
		text, err := os.ReadFile(file)
		if err == nil && strings.HasSuffix(file, ".gz") {
			var unpacked io.Reader
			unpacked, err = gzip.NewReader(bytes.NewReader(text))
			if err == nil {
				text, err = io.ReadAll(unpacked)
			}
		}
		if err != nil {
			return lines, fmt.Errorf("%s: %w", file, err)
		}
		lines += bytes.Count(text, []byte(lineEnd))
	}
	return lines, nil
}
