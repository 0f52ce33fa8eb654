package runtime

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/containerd/cgroups/v3/cgroup1/stats"
	stats2 "github.com/containerd/cgroups/v3/cgroup2/stats"
	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types"
	"github.com/containerd/typeurl/v2"
	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/runtime/internal/shim"
)

// disksOf converts the disk metrics of cgroup v1 or v2.
func disksOf(metrics any) (list []DiskUsage) {
	switch f := metrics.(type) {
	case *stats.Metrics:
		for _, e := range f.GetBlkio().GetIoServiceBytesRecursive() {
			addBlkioEntry(&list, e, func(d *DiskUsage) (read, written *uint64) { return &d.ReadBytes, &d.WrittenBytes })
		}
		for _, e := range f.GetBlkio().GetIoServicedRecursive() {
			addBlkioEntry(&list, e, func(d *DiskUsage) (read, written *uint64) { return &d.Reads, &d.Writes })
		}
	case *stats2.Metrics:
		for _, e := range f.GetIo().GetUsage() {
			list = append(list, DiskUsage{deviceName(e.Major, e.Minor), e.Rbytes, e.Wbytes, e.Rios, e.Wios})
		}
	}
	return list
}

// addBlkioEntry adds an entry of cgroup v1, which has one number for each device and operation.
func addBlkioEntry(list *[]DiskUsage, e *stats.BlkIOEntry, of func(*DiskUsage) (read, written *uint64)) {
	device := e.Device
	if device == "" {
		device = deviceName(e.Major, e.Minor)
	}
	i := slices.IndexFunc(*list, func(d DiskUsage) bool { return d.Device == device })
	if i < 0 {
		i = len(*list)
		*list = append(*list, DiskUsage{Device: device})
	}
	read, written := of(&(*list)[i])
	switch e.Op {
	case "Read":
		*read += e.Value
	case "Write":
		*written += e.Value
	}
}

// deviceName returns the path of a block device; only its numbers if the kernel has no name for it.
func deviceName(major, minor uint64) string {
	numbers := fmt.Sprint(major, ":", minor)
	link, err := os.Readlink("/sys/dev/block/" + numbers)
	if err != nil {
		return numbers
	}
	return "/dev/" + filepath.Base(link)
}

// statsTimeout bounds the wait for a shim, so that a hung shim does not delay the metrics of other containers.
const statsTimeout = 2 * time.Second

// Stats returns a running container's resource usage, from its cgroup. ErrNotFound: it does not run, or its shim does not answer.
func (r *Runtime) Stats(ctx context.Context, id string) (Stats, error) {
	u, err := r.containerUsage(ctx, id)
	return u.Stats, err
}

func (r *Runtime) containerUsage(ctx context.Context, id string) (Usage, error) {
	callCtx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	response, err := r.client.TaskService().Metrics(callCtx, &tasks.MetricsRequest{Filters: []string{"id==" + containerKey(id)}})
	switch {
	case shim.IsTimeout(ctx, err):
		return Usage{}, fmt.Errorf("the shim of container %s does not answer: %w", id, ErrNotFound)
	case err != nil:
		return Usage{}, fmt.Errorf("cannot read the container's metrics: %w", r.client.MapError(err))
	}
	if len(response.Metrics) == 0 {
		return Usage{}, fmt.Errorf("container %s is not running: %w", id, ErrNotFound)
	}
	return r.decodeUsage(response.Metrics[0])
}

// AllUsage returns the resource usage of the running containers among ids. It calls containerd once, or once per container if a shim does
// not respond. On error it returns a partial result.
func (r *Runtime) AllUsage(ctx context.Context, ids []string) (map[string]Usage, error) {
	all, known := map[string]Usage{}, map[string]string{}
	for _, id := range ids {
		known[containerKey(id)] = id
	}
	callCtx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	response, err := r.client.TaskService().Metrics(callCtx, &tasks.MetricsRequest{})
	// At the deadline containerd answers with what it has, possibly before the context has noticed.
	deadline, _ := callCtx.Deadline()
	complete := err == nil && time.Now().Before(deadline)
	for _, m := range response.GetMetrics() {
		if id, ok := known[m.ID]; ok {
			s, err := r.decodeUsage(m)
			if err == nil {
				all[id] = s
			}
			complete = complete && err == nil
		}
	}
	if complete {
		return all, nil
	}
	missing := slices.DeleteFunc(slices.Clone(ids), func(id string) bool { _, ok := all[id]; return ok })
	var mu sync.Mutex
	var each errgroup.Group
	each.SetLimit(statsInParallel) // each shim that does not answer takes statsTimeout
	for _, id := range missing {
		each.Go(func() error {
			u, err := r.containerUsage(ctx, id)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				all[id] = u
			} else if !errors.Is(err, ErrNotFound) {
				return err
			}
			return nil
		})
	}
	return all, each.Wait()
}

// BasicUsage is like AllUsage, but may return only the processor time, the used, working and anonymous memory, and the page faults. It reads
// the cgroups itself, which is much cheaper than a call to each shim. It asks containerd about the containers whose cgroup it cannot use.
func (r *Runtime) BasicUsage(ctx context.Context, ids []string) (map[string]Usage, error) {
	all := map[string]Usage{}
	var others []string
	for _, id := range ids {
		key := containerKey(id)
		cached := r.cache.get(key)
		u, err := r.cgroups.Usage(cached.podUID, key)
		if err != nil || cached.customRuntime { // the cgroup of a sandbox does not show its container
			others = append(others, id)
			continue
		}
		all[id] = Usage{Stats: Stats{
			At: time.Now(), CPUUsage: u.CPU, MemoryUsage: u.Memory, MemoryWorking: u.Memory - min(u.InactiveFile, u.Memory), MemoryAnonymous: u.Anonymous,
			PageFaults: u.PageFaults, MajorPageFaults: u.MajorPageFaults,
		}, PodCPUUsage: r.cgroups.PodCPU(cached.podUID)}
	}
	if len(others) == 0 {
		return all, nil
	}
	rest, err := r.AllUsage(ctx, others)
	maps.Copy(all, rest)
	return all, err
}

const statsInParallel = 16

func (r *Runtime) decodeUsage(m *types.Metric) (Usage, error) {
	metrics, err := typeurl.UnmarshalAny(m.Data)
	if err != nil {
		return Usage{}, fmt.Errorf("cannot decode the container's metrics: %w", err)
	}
	s, err := statsOf(metrics)
	s.At = m.Timestamp.AsTime()
	return Usage{s, disksOf(metrics), r.cgroups.PodCPU(r.cache.get(m.ID).podUID)}, err
}

// statsOf converts a shim's metrics of cgroup v1 or v2.
func statsOf(metrics any) (s Stats, err error) {
	inactive := uint64(0)
	switch f := metrics.(type) {
	case *stats.Metrics:
		s.CPUUsage = time.Duration(f.GetCPU().GetUsage().GetTotal())
		s.MemoryUsage = f.GetMemory().GetUsage().GetUsage()
		inactive = f.GetMemory().GetTotalInactiveFile()
		s.Pids = f.GetPids().GetCurrent()
		s.MemoryAnonymous, s.MemoryCache = f.GetMemory().GetTotalRSS(), f.GetMemory().GetTotalCache()
		s.PageFaults, s.MajorPageFaults = f.GetMemory().GetTotalPgFault(), f.GetMemory().GetTotalPgMajFault()
		s.OOMKills = f.GetMemoryOomControl().GetOomKill()
		s.CPUUser, s.CPUSystem = time.Duration(f.GetCPU().GetUsage().GetUser()), time.Duration(f.GetCPU().GetUsage().GetKernel())
		withSwap := f.GetMemory().GetSwap().GetUsage() // 0 if the kernel does not count it
		s.MemorySwap = max(withSwap, s.MemoryUsage) - s.MemoryUsage
		throttling := f.GetCPU().GetThrottling()
		s.CPUPeriods, s.CPUThrottledPeriods, s.CPUThrottled = throttling.GetPeriods(), throttling.GetThrottledPeriods(), time.Duration(throttling.GetThrottledTime())
	case *stats2.Metrics:
		s.CPUUsage = time.Duration(f.GetCPU().GetUsageUsec()) * time.Microsecond
		s.MemoryUsage = f.GetMemory().GetUsage()
		inactive = f.GetMemory().GetInactiveFile()
		s.Pids = f.GetPids().GetCurrent()
		s.MemoryAnonymous, s.MemoryCache, s.MemorySwap = f.GetMemory().GetAnon(), f.GetMemory().GetFile(), f.GetMemory().GetSwapUsage()
		s.PageFaults, s.MajorPageFaults = f.GetMemory().GetPgfault(), f.GetMemory().GetPgmajfault()
		s.OOMKills = f.GetMemoryEvents().GetOomKill()
		s.CPUUser, s.CPUSystem = time.Duration(f.GetCPU().GetUserUsec())*time.Microsecond, time.Duration(f.GetCPU().GetSystemUsec())*time.Microsecond
		s.CPUPeriods, s.CPUThrottledPeriods = f.GetCPU().GetNrPeriods(), f.GetCPU().GetNrThrottled()
		s.CPUThrottled = time.Duration(f.GetCPU().GetThrottledUsec()) * time.Microsecond
	default:
		return Stats{}, fmt.Errorf("unsupported metrics type %T", metrics)
	}
	s.MemoryWorking = s.MemoryUsage - min(inactive, s.MemoryUsage) // the kernel counts the two at different moments
	return s, nil
}

// LayerUsage returns how many bytes a container has written to its own file system, without its volumes. containerd walks through the
// files to count them. ErrNotFound: there is no such container.
func (r *Runtime) LayerUsage(ctx context.Context, id string) (int64, error) {
	record, err := r.client.ContainerService().Get(ctx, containerKey(id))
	if err != nil {
		return 0, fmt.Errorf("cannot look up container %s: %w", id, r.client.MapError(err))
	}
	usage, err := r.client.SnapshotService(record.Snapshotter).Usage(ctx, record.SnapshotKey)
	if err != nil {
		return 0, fmt.Errorf("cannot measure the disk usage of container %s: %w", id, r.client.MapError(err))
	}
	return usage.Size, nil
}
