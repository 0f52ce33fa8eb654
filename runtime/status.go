package runtime

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/containerd/cgroups/v3/cgroup1/stats"
	stats2 "github.com/containerd/cgroups/v3/cgroup2/stats"
	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/typeurl/v2"
	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/runtime/internal/shim"
)

// ContainerStatus returns the status of one container. ErrNotFound: there is none with that id. ErrUnavailable also when the container's
// shim does not answer.
func (r *Runtime) ContainerStatus(ctx context.Context, id string) (ContainerStatus, error) {
	key := containerKey(id)
	record, err := r.client.ContainerService().Get(ctx, key)
	if err != nil {
		return ContainerStatus{}, fmt.Errorf("cannot look up container %s: %w", id, r.client.MapError(err))
	}
	response, err := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: key})
	s := r.monitor.buildStatus(record, response.GetProcess())
	switch err = r.client.MapError(err); {
	case errors.Is(err, ErrNotFound), err != nil && s.State == ContainerExited: // the call may fail while the task is being deleted
		return s, nil
	case err != nil:
		return ContainerStatus{}, fmt.Errorf("cannot look up the task of container %s: %w", id, err)
	case s.State == ContainerSilent:
		return ContainerStatus{}, fmt.Errorf("the shim of container %s does not answer: %w", id, ErrUnavailable)
	}
	if r.cache.get(key).shimUnresponsive { // its shim was unresponsive when the agent listed it
		r.monitor.cacheContainer(record, response.Process)
		r.monitor.watchLogWriter(key, int(s.Pid))
	}
	return s, nil
}

// Containers lists all of picket's containers. It takes two seconds for each container whose shim does not answer.
func (r *Runtime) Containers(ctx context.Context) ([]ContainerStatus, error) {
	records, processes, err := r.monitor.listContainers(ctx)
	if err != nil {
		return nil, err
	}
	var all []ContainerStatus
	for _, record := range records {
		all = append(all, r.monitor.buildStatus(record, processes[record.ID]))
	}
	return all, nil
}

// listContainers returns all containers that have picket's labels and, by id, the processes of those that have a task.
func (m *monitor) listContainers(ctx context.Context) ([]containers.Container, map[string]*task.Process, error) {
	records, err := m.client.ContainerService().List(ctx, "labels."+strconv.Quote(labelID))
	if err != nil {
		return nil, nil, fmt.Errorf("cannot list containers: %w", m.client.MapError(err))
	}
	response, err := m.client.TaskService().List(ctx, &tasks.ListTasksRequest{})
	if err != nil {
		return nil, nil, fmt.Errorf("cannot list tasks: %w", m.client.MapError(err))
	}
	processes := map[string]*task.Process{}
	for _, p := range response.Tasks {
		processes[p.ID] = p
	}
	return records, processes, nil
}

// buildStatus combines containerd's data with the cache. process is nil if the container has no task.
func (m *monitor) buildStatus(record containers.Container, process *task.Process) ContainerStatus {
	labels := maps.Clone(record.Labels)
	attempt, _ := strconv.Atoi(labels[labelAttempt]) // written by containerRecord
	c := m.cache.get(record.ID)
	s := ContainerStatus{
		ID: labels[labelID], PodUID: labels[labelPodUID], Name: labels[labelName], Attempt: attempt, Labels: labels,
		ImageRef: record.Image, State: ContainerUnknown, CreatedAt: record.CreatedAt, StartedAt: c.startedAt,
		OOMKilled: c.oomKilled || labels[labelOOM] != "", LogWriterLost: c.writerLost,
	}
	if process.GetStatus() == task.Status_UNKNOWN { // also without a task
		if exit, ok := m.exits.Get(record.ID); ok {
			s.State, s.ExitCode, s.FinishedAt = ContainerExited, exit.Code, exit.At
			return s
		}
	}
	if process == nil {
		return s
	}
	s.Pid = process.Pid
	switch process.Status {
	case task.Status_UNKNOWN:
		s.State = ContainerSilent
	case task.Status_CREATED:
		s.State = ContainerCreated
	case task.Status_RUNNING, task.Status_PAUSED, task.Status_PAUSING:
		s.State = ContainerRunning
	case task.Status_STOPPED:
		s.State, s.Pid, s.ExitCode = ContainerExited, 0, int32(process.ExitStatus)
		if process.ExitedAt != nil {
			s.FinishedAt = process.ExitedAt.AsTime()
		}
	}
	return s
}

// syncContainers adds all containers to the cache, because a previous agent may have created them or this agent may have missed events. It
// schedules the deletion of exited tasks, and returns the PIDs of the running containers by key.
func (m *monitor) syncContainers(ctx context.Context) (running map[string]int, err error) {
	records, processes, err := m.listContainers(ctx)
	if err != nil {
		return nil, err
	}
	running = map[string]int{}
	for _, record := range records {
		p := processes[record.ID]
		m.cacheContainer(record, p)
		m.resetOOMBaseline(record.ID)
		switch state := m.buildStatus(record, p).State; {
		case p.GetStatus() == task.Status_RUNNING:
			running[record.ID] = int(p.GetPid())
		case state == ContainerExited, state == ContainerSilent: // a container with an unresponsive shim may have exited
			m.scheduleTaskDeletion(ctx, record.ID)
		}
	}
	return running, errors.Join(m.syncReapers(ctx), m.volumes.FindMounted(ctx))
}

// cacheContainer adds a container that containerd listed to the cache. process is nil if the container has no task.
func (m *monitor) cacheContainer(record containers.Container, process *task.Process) {
	m.cache.add(record.ID, cachedContainer{
		id: record.Labels[labelID], podUID: record.Labels[labelPodUID], hasLogWriter: strings.HasPrefix(process.GetStdout(), "binary:"),
		shimUnresponsive: process != nil && process.Status == task.Status_UNKNOWN,
	})
}

// statsTimeout bounds the wait for a shim, so that a hung shim does not delay the metrics of other containers.
const statsTimeout = 2 * time.Second

// Stats returns a running container's resource usage, from its cgroup. ErrNotFound: it does not run, or its shim does not answer.
func (r *Runtime) Stats(ctx context.Context, id string) (Stats, error) {
	u, err := r.containerUsage(ctx, id)
	return u.Stats, err
}

func (r *Runtime) containerUsage(ctx context.Context, id string) (Usage, error) {
	patient, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	response, err := r.client.TaskService().Metrics(patient, &tasks.MetricsRequest{Filters: []string{"id==" + containerKey(id)}})
	switch {
	case shim.IsTimeout(ctx, err):
		return Usage{}, fmt.Errorf("the shim of container %s does not answer: %w", id, ErrNotFound)
	case err != nil:
		return Usage{}, fmt.Errorf("cannot read the container's figures: %w", r.client.MapError(err))
	}
	if len(response.Metrics) == 0 {
		return Usage{}, fmt.Errorf("container %s does not run: %w", id, ErrNotFound)
	}
	return decodeUsage(response.Metrics[0])
}

// AllStats returns the Stats of AllUsage.
func (r *Runtime) AllStats(ctx context.Context, ids []string) (map[string]Stats, error) {
	usage, err := r.AllUsage(ctx, ids)
	all := make(map[string]Stats, len(usage))
	for id, u := range usage {
		all[id] = u.Stats
	}
	return all, err
}

// AllUsage returns the resource usage of the running containers among ids. It calls containerd once, or once per container if a shim does
// not respond. On error it returns a partial result.
func (r *Runtime) AllUsage(ctx context.Context, ids []string) (map[string]Usage, error) {
	all, known := map[string]Usage{}, map[string]string{}
	for _, id := range ids {
		known[containerKey(id)] = id
	}
	patient, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	response, err := r.client.TaskService().Metrics(patient, &tasks.MetricsRequest{})
	complete := err == nil && patient.Err() == nil
	for _, m := range response.GetMetrics() {
		if id, ok := known[m.ID]; ok {
			s, err := decodeUsage(m)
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

const statsInParallel = 16

func decodeUsage(m *types.Metric) (Usage, error) {
	figures, err := typeurl.UnmarshalAny(m.Data)
	if err != nil {
		return Usage{}, fmt.Errorf("cannot decode the container's figures: %w", err)
	}
	s, err := statsOf(figures)
	s.At = m.Timestamp.AsTime()
	return Usage{s, disksOf(figures)}, err
}

// statsOf converts a shim's metrics of cgroup v1 or v2.
func statsOf(figures any) (s Stats, err error) {
	inactive := uint64(0)
	switch f := figures.(type) {
	case *stats.Metrics:
		s.CPUUsage = time.Duration(f.GetCPU().GetUsage().GetTotal())
		s.MemoryUsage = f.GetMemory().GetUsage().GetUsage()
		inactive = f.GetMemory().GetTotalInactiveFile()
		s.Pids = f.GetPids().GetCurrent()
		s.MemoryAnonymous, s.MemoryCache = f.GetMemory().GetTotalRSS(), f.GetMemory().GetTotalCache()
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
		s.CPUPeriods, s.CPUThrottledPeriods = f.GetCPU().GetNrPeriods(), f.GetCPU().GetNrThrottled()
		s.CPUThrottled = time.Duration(f.GetCPU().GetThrottledUsec()) * time.Microsecond
	default:
		return Stats{}, fmt.Errorf("cannot read figures of type %T", figures)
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
		return 0, fmt.Errorf("cannot measure what container %s has written: %w", id, r.client.MapError(err))
	}
	return usage.Size, nil
}
