package metrics

import (
	"fmt"
	"testing"

	"k8s.io/apimachinery/pkg/types"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

func TestSummaryHasFileSystems(t *testing.T) {
	fs := func(available uint64) *stats.FsStats {
		return &stats.FsStats{AvailableBytes: &available, UsedBytes: new(uint64(999))}
	}
	summary := &stats.Summary{Node: stats.NodeStats{Fs: fs(10)}}
	for _, uid := range []string{"measured", "new"} {
		summary.Pods = append(summary.Pods, stats.PodStats{PodRef: stats.PodReference{UID: uid}, Containers: []stats.ContainerStats{{Name: "c"}}})
	}
	Storage{ImageFs: fs(20), LogFs: fs(30), ImageBytes: 7, Pods: map[types.UID]PodStorage{
		"measured": {Layers: map[string]int64{"c": 1}, Logs: map[string]int64{"c": 2}, EmptyDirs: map[string]int64{"v": 3}, Total: 6},
	}}.addTo(summary)
	got, p := "", summary.Pods[0]
	for _, fs := range []*stats.FsStats{summary.Node.Runtime.ImageFs, p.Containers[0].Rootfs, p.Containers[0].Logs, &p.VolumeStats[0].FsStats, p.EphemeralStorage} {
		got += fmt.Sprintf("%d/%d ", *fs.UsedBytes, *fs.AvailableBytes)
	}
	if fresh := summary.Pods[1].Containers[0].Rootfs; got != "7/20 1/20 2/30 3/10 6/10 " || fresh.UsedBytes != nil || *fresh.AvailableBytes != 20 {
		t.Errorf("used and available: %s; of a new pod: %+v", got, fresh)
	}
}
