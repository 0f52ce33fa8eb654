package metrics

import (
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/types"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// Storage is the disk usage of this host's pods and images. A file system that could not be read is nil.
type Storage struct {
	ImageFs, LogFs *stats.FsStats
	ImageBytes     int64
	Pods           map[types.UID]PodStorage // without those that have not been measured yet
}

// PodStorage is the disk usage of a pod in bytes.
type PodStorage struct {
	Layers, Logs map[string]int64 // by container
	EmptyDirs    map[string]int64 // by volume
	Total        int64
}

func (s Storage) addTo(summary *stats.Summary) {
	images := share(s.ImageFs, s.ImageBytes, true)
	summary.Node.Runtime = &stats.RuntimeStats{ImageFs: images, ContainerFs: images}
	for i := range summary.Pods {
		p := &summary.Pods[i]
		used, measured := s.Pods[types.UID(p.PodRef.UID)]
		p.EphemeralStorage = share(summary.Node.Fs, used.Total, measured)
		for j := range p.Containers {
			c := &p.Containers[j]
			c.Rootfs, c.Logs = share(s.ImageFs, used.Layers[c.Name], measured), share(s.LogFs, used.Logs[c.Name], measured)
		}
		for _, name := range slices.Sorted(maps.Keys(used.EmptyDirs)) {
			if fs := share(summary.Node.Fs, used.EmptyDirs[name], true); fs != nil {
				p.VolumeStats = append(p.VolumeStats, stats.VolumeStats{Name: name, FsStats: *fs})
			}
		}
	}
}

// share returns the size and the free space of a file system, with the usage of only some of its files.
func share(fs *stats.FsStats, used int64, measured bool) *stats.FsStats {
	if fs == nil {
		return nil
	}
	part := *fs
	part.UsedBytes, part.InodesUsed = nil, nil
	if measured {
		part.UsedBytes = new(uint64(used))
	}
	return &part
}
