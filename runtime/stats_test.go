package runtime

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/containerd/cgroups/v3/cgroup1/stats"
	stats2 "github.com/containerd/cgroups/v3/cgroup2/stats"
	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/typeurl/v2"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/picketd/picket/runtime/internal/containerd"
)

// The figures of both kinds of cgroup mean the same: memory that works is what is used but for the file cache that could go at once.
func TestStatsOf(t *testing.T) {
	want := Stats{
		CPUUsage: 3 * time.Millisecond, MemoryUsage: 100, MemoryWorking: 60, Pids: 7, MemoryAnonymous: 30, MemoryCache: 50, MemorySwap: 20,
		CPUPeriods: 9, CPUThrottledPeriods: 2, CPUThrottled: 4 * time.Millisecond, PageFaults: 11, MajorPageFaults: 3,
	}
	for name, figures := range map[string]any{
		"v1": &stats.Metrics{
			CPU:  &stats.CPUStat{Usage: &stats.CPUUsage{Total: 3000000}, Throttling: &stats.Throttle{Periods: 9, ThrottledPeriods: 2, ThrottledTime: 4000000}},
			Pids: &stats.PidsStat{Current: 7},
			Memory: &stats.MemoryStat{
				Usage: &stats.MemoryEntry{Usage: 100}, Swap: &stats.MemoryEntry{Usage: 120}, TotalInactiveFile: 40, InactiveFile: 1,
				TotalRSS: 30, RSS: 1, TotalCache: 50, Cache: 1, TotalPgFault: 11, TotalPgMajFault: 3,
			},
		},
		"v2": &stats2.Metrics{
			CPU:  &stats2.CPUStat{UsageUsec: 3000, NrPeriods: 9, NrThrottled: 2, ThrottledUsec: 4000},
			Pids: &stats2.PidsStat{Current: 7}, Memory: &stats2.MemoryStat{Usage: 100, InactiveFile: 40, Anon: 30, File: 50, SwapUsage: 20, Pgfault: 11, Pgmajfault: 3},
		},
	} {
		if got, err := statsOf(figures); err != nil || got != want {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
	if got, err := statsOf(&stats2.Metrics{Memory: &stats2.MemoryStat{Usage: 1, InactiveFile: 2}}); err != nil || got.MemoryWorking != 0 {
		t.Errorf("more cache than is used: %+v, %v", got, err)
	}
	if _, err := statsOf("nonsense"); err == nil {
		t.Error("nonsense is taken for figures")
	}
}

func TestDisksOf(t *testing.T) {
	want := DiskUsage{Device: "/dev/sda", ReadBytes: 4096, WrittenBytes: 8192, Reads: 1, Writes: 2}
	entry := func(op string, value uint64) *stats.BlkIOEntry {
		return &stats.BlkIOEntry{Device: "/dev/sda", Major: 8, Op: op, Value: value}
	}
	v1 := disksOf(&stats.Metrics{Blkio: &stats.BlkIOStat{
		IoServiceBytesRecursive: []*stats.BlkIOEntry{entry("Read", 4096), entry("Write", 8192), entry("Sync", 12288), entry("Total", 12288)},
		IoServicedRecursive:     []*stats.BlkIOEntry{entry("Read", 1), entry("Write", 2), entry("Total", 3)},
	}})
	if len(v1) != 1 || v1[0] != want {
		t.Errorf("v1: %+v", v1)
	}
	const none = 4000 // no device has this number
	want.Device = "4000:1"
	v2 := disksOf(&stats2.Metrics{Io: &stats2.IOStat{Usage: []*stats2.IOEntry{{Major: none, Minor: 1, Rbytes: 4096, Wbytes: 8192, Rios: 1, Wios: 2}}}})
	if len(v2) != 1 || v2[0] != want {
		t.Errorf("v2: %+v", v2)
	}
}

// oneByOne answers as containerd does beside a shim that hangs: not for all tasks at once. Its task has used a disk, which the kernel
// counts on cgroup v2 only.
type oneByOne struct{ tasks.TasksClient }

func (oneByOne) Metrics(_ context.Context, in *tasks.MetricsRequest, _ ...grpc.CallOption) (*tasks.MetricsResponse, error) {
	if len(in.Filters) == 0 {
		return nil, errors.New("a shim does not answer")
	}
	data, err := typeurl.MarshalAnyToProto(&stats2.Metrics{Pids: &stats2.PidsStat{Current: 7}, Io: &stats2.IOStat{Usage: []*stats2.IOEntry{{Rbytes: 4096}}}})
	return &tasks.MetricsResponse{Metrics: []*types.Metric{{Timestamp: timestamppb.Now(), Data: data}}}, err
}

func TestUsageBesideASilentShim(t *testing.T) {
	c, err := client.New("", client.WithServices(client.WithTaskClient(oneByOne{})))
	if err != nil {
		t.Fatal(err)
	}
	r := &Runtime{client: &containerd.Client{Client: c}}
	all, err := r.AllUsage(t.Context(), []string{"web"})
	if u := all["web"]; err != nil || u.Pids != 7 || len(u.Disks) != 1 || u.Disks[0].ReadBytes != 4096 {
		t.Errorf("%+v, %v", all, err)
	}
}
