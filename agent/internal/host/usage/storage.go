package usage

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/pod"
)

const (
	// A measurement walks through all files of the pods. It is repeated after storageMaxAge, or after storageTimeShare times its duration.
	storageMaxAge, storageTimeShare = time.Minute, 20
	storageTimeout                  = 2 * time.Minute
	// storageWait is how long a request waits for the measurement that it has started.
	storageWait = time.Second
)

// StorageMeter measures the disk usage of this host's pods, but only while a client asks for it. It is safe for concurrent use.
type StorageMeter struct {
	Env  *core.Env
	Pods *pod.Config

	last      atomic.Pointer[metrics.Storage]
	measuring sync.Mutex
	due       time.Time // guarded by measuring
}

// Storage returns the last measurement. A slow or hanging disk delays it by at most storageWait.
func (m *StorageMeter) Storage(ctx context.Context) metrics.Storage {
	if m.measuring.TryLock() {
		done := make(chan struct{})
		go func() {
			defer close(done)
			defer m.measuring.Unlock()
			if began := time.Now(); !began.Before(m.due) {
				m.last.Store(m.measure(context.WithoutCancel(ctx)))
				m.due = began.Add(max(storageMaxAge, storageTimeShare*time.Since(began)))
			}
		}()
		select {
		case <-done:
		case <-time.After(storageWait):
		}
	}
	return *cmp.Or(m.last.Load(), &metrics.Storage{})
}

func (m *StorageMeter) measure(ctx context.Context) *metrics.Storage {
	ctx, cancel := context.WithTimeout(ctx, storageTimeout)
	defer cancel()
	images, _ := m.Env.Runtime.ImageStore(ctx) // "" while containerd is down, which has its own condition
	now := metav1.NewTime(m.Env.Now())
	s := &metrics.Storage{ImageFs: hostinfo.FsStats(images, now), LogFs: hostinfo.FsStats(m.Pods.PodLogs, now), Pods: map[types.UID]metrics.PodStorage{}}
	_, s.ImageBytes = m.Env.Runtime.ImageUsage()
	for _, p := range core.OwnPods(m.Env) {
		used, err := m.measurePod(ctx, p)
		if err != nil {
			m.Env.Log.Warn("cannot measure the disk usage of a pod", "pod", p.Namespace+"/"+p.Name, "error", err)
			continue
		}
		s.Pods[p.UID] = used
	}
	return s
}

func (m *StorageMeter) measurePod(ctx context.Context, p *corev1.Pod) (metrics.PodStorage, error) {
	layers := map[string]int64{}
	used, err := m.Pods.Storage(ctx, p, func(ctx context.Context, id string) (_ int64, err error) {
		layers[id], err = m.Env.Runtime.LayerUsage(ctx, id)
		return 0, err // leaves only the logs in used.Containers
	})
	s := metrics.PodStorage{Layers: map[string]int64{}, Logs: used.Containers, EmptyDirs: used.EmptyDirs, Total: used.Files}
	for _, c := range pods.ContainerStatuses(p) {
		s.Layers[c.Name] = layers[pod.ContainerID(c.ContainerID)]
		s.Total += s.Layers[c.Name] + s.Logs[c.Name]
	}
	for _, n := range s.EmptyDirs {
		s.Total += n
	}
	return s, err
}
