package runtime

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/containers"

	"github.com/picketd/picket/internal/protocol/wellknown"
)

// ContainerStatus returns a container's status, ErrNotFound if it does not exist, or ErrUnavailable if its shim does not respond.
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
	attempt, _ := strconv.Atoi(labels[wellknown.LabelAttempt]) // written by containerRecord
	c := m.cache.get(record.ID)
	s := ContainerStatus{
		ID: labels[labelID], PodUID: labels[wellknown.LabelPodUID], Name: labels[wellknown.LabelContainer], Attempt: attempt, Labels: labels,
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
