package usage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/text/bytesize"
)

const (
	// maxDiskUsers is how many users of a full disk are named.
	maxDiskUsers = 3
	// minPercent is the share of the disk below which a pod is not a cause.
	minPercent = 2
)

// DiskUsers finds the pods that fill a disk. It measures only while the host has DiskPressure. It is not safe for concurrent use.
type DiskUsers struct {
	Meter        *StorageMeter
	NamedVolumes string // their directory; "" if the host has none

	found []diskUser
	due   time.Time
}

// diskUser is a pod's own files, or a directory that outlasts the pod.
type diskUser struct {
	finding.Finding
	pod   *corev1.Pod
	bytes int64
}

// Findings returns the largest users of the full disk, the largest first.
func (d *DiskUsers) Findings(ctx context.Context) (list []finding.Finding) {
	env := d.Meter.Env
	node := env.NodeObject(env.Node.Name)
	if node == nil || statusof.Node(node, corev1.NodeDiskPressure).Status != corev1.ConditionTrue {
		d.found, d.due = nil, time.Time{}
		return nil
	}

	own := core.OwnPods(env)
	isGone := func(u diskUser) bool {
		return !slices.ContainsFunc(own, func(p *corev1.Pod) bool { return p.UID == u.pod.UID })
	}
	if began := time.Now(); !began.Before(d.due) || slices.ContainsFunc(d.found, isGone) {
		d.found = d.measure(ctx, own)
		d.due = began.Add(max(storageMaxAge, storageTimeShare*time.Since(began)))
	}

	for _, u := range d.found {
		list = append(list, u.Finding)
	}
	return list
}

func (d *DiskUsers) measure(ctx context.Context, own []*corev1.Pod) (users []diskUser) {
	ctx, cancel := context.WithTimeout(ctx, storageTimeout)
	defer cancel()
	images, _ := d.Meter.Env.Runtime.ImageStore(ctx) // "" while containerd is down, which has its own condition
	full := fullestDisk(d.Meter.Pods.Dir, images)

	for _, p := range own {
		found, err := d.usersOf(ctx, p, images, full)
		if err != nil {
			d.Meter.Env.Log.Warn("cannot measure the disk usage of a pod", "pod", p.Namespace+"/"+p.Name, "error", err)
		}
		users = append(users, found...)
	}

	users = slices.DeleteFunc(users, func(u diskUser) bool { return u.bytes == 0 || u.bytes < full.capacity/100*minPercent })
	slices.SortStableFunc(users, func(a, b diskUser) int { return cmp.Compare(b.bytes, a.bytes) })
	return users[:min(len(users), maxDiskUsers)]
}

// usersOf measures what a pod has on the full disk. images is the directory of containerd's layers.
func (d *DiskUsers) usersOf(ctx context.Context, p *corev1.Pod, images string, full disk) ([]diskUser, error) {
	used, err := d.Meter.measurePod(ctx, p)
	if err != nil {
		return nil, err
	}
	ownFiles := diskUser{pod: p}
	for _, part := range []struct {
		dir   string
		sizes map[string]int64
	}{{images, used.Layers}, {d.Meter.Pods.PodLogs, used.Logs}, {d.Meter.Pods.Dir, used.EmptyDirs}} {
		if full.has(part.dir) {
			for _, bytes := range part.sizes {
				ownFiles.bytes += bytes
			}
		}
	}
	ownFiles.Finding = finding.Finding{
		Cause: finding.OwnFilesFillDisk, Namespace: p.Namespace, Pod: p.Name,
		Message: fmt.Sprintf("pod %s/%s uses %s for its own files, logs and emptyDir volumes", p.Namespace, p.Name, full.share(ownFiles.bytes)),
	}
	users := []diskUser{ownFiles}

	kept, err := d.Meter.Pods.KeptStorage(ctx, p, d.NamedVolumes)
	for dir, bytes := range kept {
		if !full.has(dir) {
			continue
		}
		f := finding.Finding{
			Cause: finding.VolumeFillsDisk, Namespace: p.Namespace, Pod: p.Name, Path: dir,
			Message: fmt.Sprintf("pod %s/%s uses %s in %s", p.Namespace, p.Name, full.share(bytes), dir),
		}
		users = append(users, diskUser{Finding: f, pod: p, bytes: bytes})
	}
	return users, err
}

// disk is a file system.
type disk struct {
	device         uint64
	capacity, free int64
}

func diskOf(dir string) (d disk, ok bool) {
	var file unix.Stat_t
	var fs unix.Statfs_t
	if unix.Stat(dir, &file) != nil || unix.Statfs(dir, &fs) != nil || fs.Blocks == 0 {
		return d, false
	}
	block := uint64(fs.Bsize)
	return disk{device: file.Dev, capacity: int64(fs.Blocks * block), free: int64(fs.Bavail * block)}, true
}

// fullestDisk returns the disk of the directory with the smallest share of free space.
func fullestDisk(dirs ...string) (fullest disk) {
	for _, dir := range dirs {
		if d, ok := diskOf(dir); ok && (fullest.capacity == 0 || d.freeShare() < fullest.freeShare()) {
			fullest = d
		}
	}
	return fullest
}

func (d disk) freeShare() float64 { return float64(d.free) / float64(d.capacity) }

func (d disk) has(dir string) bool {
	other, ok := diskOf(dir)
	return ok && other.device == d.device
}

func (d disk) share(bytes int64) string {
	return bytesize.Binary(bytes) + " of the disk's " + bytesize.Binary(d.capacity)
}
