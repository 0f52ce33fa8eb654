package hostinfo

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/prometheus/procfs"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

const (
	// minWindow is the shortest window of a rate. Clients that ask again sooner get the previous result.
	minWindow = 500 * time.Millisecond
	// maxWindow is the longest window of a rate. A longer average does not reflect the current usage.
	maxWindow = time.Minute
)

// Used is the CPU time that a container or the host has used so far, and the memory that it uses now.
type Used struct {
	At     time.Time
	CPU    time.Duration
	Memory uint64 // bytes of the working set at that moment
}

// Meter computes rates from two measurements. It measures only when a client asks.
type Meter struct {
	read func(context.Context) (map[string]Used, error)

	mu     sync.Mutex
	at     time.Time
	last   map[string]Used
	window time.Duration // of the rates; 0 when there are none
	rates  map[string]corev1.ResourceList
}

// NewMeter returns a meter for the usage that read returns by name.
func NewMeter(read func(context.Context) (map[string]Used, error)) *Meter { return &Meter{read: read} }

// Measure returns the usage rates since the last measurement, by name, and the length of that window: 0 if there was no measurement within
// a minute.
func (m *Meter) Measure(ctx context.Context, now time.Time) (map[string]corev1.ResourceList, time.Duration, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if since := now.Sub(m.at); since >= minWindow {
		seen, err := m.read(ctx)
		if err != nil {
			return nil, 0, err
		}
		m.window, m.rates = 0, nil
		if since <= maxWindow {
			m.window, m.rates = since, m.computeRates(seen)
		}
		m.at, m.last = now, seen
	}
	return m.rates, m.window, nil
}

// computeRates compares with the last measurement. A container that is missing there has started since.
func (m *Meter) computeRates(seen map[string]Used) map[string]corev1.ResourceList {
	rates := make(map[string]corev1.ResourceList, len(seen))
	for name, is := range seen {
		was, known := m.last[name]
		if !known {
			was.At = m.at
		}
		cores := 0.0
		if took := is.At.Sub(was.At); took > 0 && is.CPU > was.CPU {
			cores = float64(is.CPU-was.CPU) / float64(took)
		}
		rates[name] = corev1.ResourceList{
			corev1.ResourceCPU:    *resource.NewScaledQuantity(int64(cores*1e9), resource.Nano),
			corev1.ResourceMemory: *resource.NewQuantity(int64(is.Memory), resource.BinarySI),
		}
	}
	return rates
}

// UsedByHost returns what the whole host has used since it booted.
func UsedByHost(proc string, now time.Time) (Used, error) {
	fs, err := procfs.NewFS(proc)
	if err != nil {
		return Used{}, fmt.Errorf("cannot read the host's CPU time: %w", err)
	}
	stat, err := fs.Stat()
	if err != nil {
		return Used{}, fmt.Errorf("cannot read the host's CPU time: %w", err)
	}
	cpu, memory := stat.CPUTotal, memorySupply(proc)
	busy := cpu.User + cpu.Nice + cpu.System + cpu.IRQ + cpu.SoftIRQ
	return Used{At: now, CPU: time.Duration(busy * float64(time.Second)), Memory: uint64(max(memory.Total-memory.Free, 0))}, nil
}

// BootTime returns when the host booted; the zero time if that is not known.
func BootTime() time.Time {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return time.Time{}
	}
	stat, err := fs.Stat()
	if err != nil {
		return time.Time{}
	}
	return time.Unix(int64(stat.BootTime), 0)
}
