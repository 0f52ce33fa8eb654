package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/filesync/pruner"
	"github.com/picketd/picket/agent/internal/host/reboot"
	"github.com/picketd/picket/agent/internal/images/tags"
	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/network/bridge"
	"github.com/picketd/picket/agent/internal/store/recovery"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/priority"
	"github.com/picketd/picket/internal/text/bytesize"
	"github.com/picketd/picket/runtime"
)

// pressureInterval is the kubelet's eviction monitoring period.
const pressureInterval = 10 * time.Second

// periodicTask is work that the agent repeats outside its loop, because it may block on a disk, containerd or DNS.
type periodicTask struct {
	interval time.Duration
	atStart  bool               // also run at startup
	wake     [2]<-chan struct{} // a signal runs the task immediately; nil for none
	run      func(ctx context.Context) error
}

// periodicTasks lists all tasks. An error from a task stops the agent.
func (a *Agent) periodicTasks() []periodicTask {
	k := &housekeeper{loop: a.loop, runtime: a.runtime, metrics: a.metrics, log: a.log, dataDir: a.cfg.DataDir}
	tasks := []periodicTask{
		a.pruneTask(),
		a.addressTask(), a.listenAddressTask(), a.gossipKeysTask(), a.certs.certificateTask(), a.certs.renewalTask(), k.importTask(),
		k.pressureTask(a.cfg.platform()), k.defaultRuntimeTask(), k.imageGCTask(), k.storageTask(), k.logsTask(), k.expiryTask(), a.fleetNameTask(), a.healthTask(),
		a.forwardingTask(), k.hostDNSTask(), a.recoveryTask(), a.certs.clockTask(), a.certs.renewalKeyTask(), a.overloadTask(), a.neighborTableTask(),
		a.issuersTask(), a.comparisonTask(),
	}
	if a.cfg.Runtime.CNIConf != "" {
		tasks = append(tasks, k.cniTask())
	}
	if a.loop.reboot.HasMachine() {
		tasks = append(tasks, periodicTask{interval: reboot.InspectInterval, run: a.loop.reboot.Inspect})
	}
	if a.trust.managed {
		tasks = append(tasks, a.followTask())
	}
	if len(a.cfg.Runtime.ClusterDNS) > 0 {
		tasks = append(tasks, clusterDNSTask(a.cfg.Runtime, a.loop))
	}
	return tasks
}

// pruneTask forgets the objects whose files have moved to another door. If manifestsPrune is set, it deletes those that are in no file.
func (a *Agent) pruneTask() periodicTask {
	enabled := a.cfg.ManifestsPrune
	return periodicTask{interval: pruner.Interval, run: func(ctx context.Context) error {
		a.pruner.ForgetMoved(ctx)
		if enabled {
			a.pruner.PruneAutomatically(ctx)
		}
		return nil
	}}
}

// recoveryTask looks for missing data, and writes a door's snapshots.
func (a *Agent) recoveryTask() periodicTask {
	m := a.loop.recovery
	return periodicTask{interval: recovery.Interval, atStart: true, wake: [2]<-chan struct{}{m.Wake}, run: func(ctx context.Context) error {
		m.Step(ctx)
		return nil
	}}
}

// comparisonTask measures the pods whose updates are compared.
func (a *Agent) comparisonTask() periodicTask {
	m := a.loop.rollout.Comparison
	return periodicTask{interval: anomaly.Interval, wake: [2]<-chan struct{}{m.Wake}, run: func(ctx context.Context) error {
		m.Measure(ctx)
		return nil
	}}
}

func (j periodicTask) repeat(ctx context.Context) error {
	if j.atStart {
		if err := j.run(ctx); err != nil {
			return err
		}
	}
	ticker := time.NewTicker(j.interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case <-j.wake[0]:
			ticker.Reset(j.interval)
		case <-j.wake[1]:
			ticker.Reset(j.interval)
		}
		if err := j.run(ctx); err != nil {
			return err
		}
	}
}

// housekeeper has the periodic tasks that manage the host's resources: images, disk usage, logs and pressure.
type housekeeper struct {
	loop    *loop
	runtime core.ContainerRuntime
	metrics *metrics.Metrics
	log     *slog.Logger
	dataDir string
}

// expiryTask removes old changes from the cache.
func (k *housekeeper) expiryTask() periodicTask {
	return periodicTask{interval: 20 * time.Second, run: func(context.Context) error {
		k.loop.Cache.Expire()
		return nil
	}}
}

const (
	// storageInterval is how often pods with a storage limit are measured. A pod that is slow to measure is measured less often, so that
	// measuring takes at most 1/storageTimeShare of the time, but at least once in maxStorageInterval.
	storageInterval    = 10 * time.Second
	storageTimeShare   = 50
	maxStorageInterval = time.Minute
)

// storageTask measures the disk usage of pods that have a limit, and evicts those that exceed it. It also evicts pods whose volumes
// were deleted.
func (k *housekeeper) storageTask() periodicTask {
	due := map[types.UID]time.Time{}
	volumes := &volumeWatch{housekeeper: k}
	return periodicTask{interval: storageInterval, run: func(ctx context.Context) error {
		volumes.check(ctx)
		next := map[types.UID]time.Time{}
		for _, p := range core.OwnPods(k.loop.Env) {
			if p.DeletionTimestamp != nil || p.Status.Reason == reasons.Evicted || !pod.LimitsStorage(p) {
				continue
			}
			if next[p.UID] = due[p.UID]; time.Now().Before(due[p.UID]) {
				continue
			}
			began := time.Now()
			k.measureStorage(ctx, p)
			next[p.UID] = began.Add(min(storageTimeShare*time.Since(began), maxStorageInterval))
		}
		due = next
		return nil
	}}
}

// measureStorage measures one pod, and evicts it if it exceeds its limit. A failed measurement is repeated in the next period.
func (k *housekeeper) measureStorage(ctx context.Context, p *corev1.Pod) {
	used, err := k.loop.localPods.Pods.Config.Storage(ctx, p, k.runtime.LayerUsage)
	if err != nil {
		k.log.Debug("cannot measure the disk usage of a pod", "pod", p.Namespace+"/"+p.Name, "error", err)
	}
	if message := used.Exceeds(p); message != "" {
		_ = k.loop.Do(ctx, func() error { return k.loop.localPods.EvictPod(p.UID, message, false) }) // EvictPod reports its errors
	}
}

// imageGCInterval is the kubelet's period.
const imageGCInterval = 5 * time.Minute

// imageGCTask removes unused images when the disk is nearly full. It runs periodically, when disk pressure begins, and when a pull was
// refused for lack of space.
func (k *housekeeper) imageGCTask() periodicTask {
	failed := false
	return periodicTask{interval: imageGCInterval, wake: [2]<-chan struct{}{k.loop.hosts.DiskPressureBegan, k.runtime.ImageRoomWanted()}, run: func(ctx context.Context) error {
		if !k.loop.ContainerdUp.Load() {
			return nil
		}
		c, err := k.collectImages(ctx)
		k.metrics.ObserveImageGC(c)
		k.recordCollection(c, err, failed)
		if !isGCPostponed(err) {
			k.loop.removal.Check(ctx)
		}
		if failed && !isGCPostponed(err) {
			k.loop.hosts.ReportProblem(ctx, condition.ImageGCFailed, reasons.ImageGCFailed, nodes.MessageOf(err))
		}
		failed = err != nil
		return nil
	}}
}

func (k *housekeeper) collectImages(ctx context.Context) (runtime.ImageCollection, error) {
	var pinned []string
	if err := k.loop.Do(ctx, func() (err error) { pinned, err = k.loop.tags.PinnedImages(); return err }); err != nil {
		return runtime.ImageCollection{}, err
	}
	return k.runtime.CollectImages(ctx, pinned)
}

// isGCPostponed reports whether a collection was skipped, which does not count as a failure.
func isGCPostponed(err error) bool {
	return errors.Is(err, tags.ErrNotAdopted) || errors.Is(err, runtime.ErrUnavailable) || errors.Is(err, context.Canceled)
}

// recordCollection reports the result of a collection with the kubelet's messages. Only the second failure in a row is an event.
func (k *housekeeper) recordCollection(c runtime.ImageCollection, err error, failedBefore bool) {
	l := k.loop
	if len(c.Removed) > 0 {
		l.Log.Info("removed unused images", "images", c.Removed, "freed", c.Freed, "wanted", c.Wanted)
	}
	switch {
	case isGCPostponed(err):
	case err != nil && failedBefore:
		l.Warn(reasons.ImageGCFailed, err)
	case err != nil:
		l.Log.Warn("cannot remove images", "error", err)
	case c.Short():
		l.Warn(reasons.FreeDiskSpaceFailed, fmt.Errorf("Insufficient free disk space on the node's image filesystem (%d%% of %s used). "+ //nolint:staticcheck // the kubelet's words
			"Failed to free sufficient space by deleting unused images (freed %d bytes). "+
			"Investigate disk usage, as it could be used by active images, logs, volumes, or other data.", c.UsedPercent, bytesize.Binary(c.Capacity), c.Freed))
	}
}

// volumeWatch evicts pods whose volumes were deleted on the host, as happens when dataDir is emptied. Their DaemonSets then create new
// pods, with new volumes and another run of the init containers.
type volumeWatch struct {
	*housekeeper
	// checked has the directories that each pod had when its volumes were last found intact.
	checked map[types.UID]pod.Directories
}

// check inspects the mounts of new pods, and of pods whose directories have changed. The next call retries failed checks.
func (w *volumeWatch) check(ctx context.Context) {
	l := w.loop
	containers := sync.OnceValues(func() ([]runtime.ContainerStatus, error) { return w.runtime.Containers(ctx) })
	checked := map[types.UID]pod.Directories{}
	for _, p := range criticalLast(core.OwnPods(l.Env)) {
		if p.DeletionTimestamp != nil || p.Status.Reason == reasons.Evicted || pods.IsFinished(p) {
			continue
		}
		before, known := w.checked[p.UID]
		now := l.localPods.Pods.Config.Directories(p)
		if known && maps.Equal(before, now) {
			checked[p.UID] = now
			continue
		}
		deleted, err := volumeMissing(p, before, now), error(nil)
		if !deleted {
			deleted, err = mountsDeletedVolume(p, containers)
		}
		if deleted {
			message := fmt.Sprintf("The pod's volumes in %s were deleted on the host. ", l.localPods.Pods.Config.Dir)
			err = l.Do(ctx, func() error { return l.localPods.EvictPod(p.UID, message, true) })
		}
		switch {
		case err == nil && !deleted:
			checked[p.UID] = now
		case known:
			checked[p.UID] = before
		}
		if err != nil {
			w.log.Debug("cannot check a pod's volumes", "pod", p.Namespace+"/"+p.Name, "error", err)
		}
	}
	w.checked = checked
}

// criticalLast returns the ordinary pods, followed by the critical pods.
func criticalLast(list []*corev1.Pod) []*corev1.Pod {
	var ordinary, critical []*corev1.Pod
	for _, p := range list {
		if priority.IsCritical(&p.Spec) {
			critical = append(critical, p)
		} else {
			ordinary = append(ordinary, p)
		}
	}
	return append(ordinary, critical...)
}

// volumeMissing reports whether the directory of a volume has disappeared. This also covers containers that do not run at the moment.
func volumeMissing(p *corev1.Pod, before, now pod.Directories) bool {
	for path := range before {
		if _, there := now[path]; !there && filepath.Base(path) != string(p.UID) {
			return true
		}
	}
	return false
}

func mountsDeletedVolume(p *corev1.Pod, containers func() ([]runtime.ContainerStatus, error)) (bool, error) {
	list, err := containers()
	if err != nil {
		return false, err
	}
	for _, c := range list {
		switch {
		case c.PodUID != string(p.UID):
		case c.State == runtime.ContainerSilent:
			return false, fmt.Errorf("the shim of container %s does not answer", c.Name)
		case c.State == runtime.ContainerRunning:
			if deleted, err := pod.HasDeletedVolume(p, c.Name, c.Pid); deleted || err != nil && !errors.Is(err, fs.ErrNotExist) {
				return deleted, err
			}
		}
	}
	return false, nil
}

const logExpiryInterval = 10 * time.Second

// logsTask removes the logs of old attempts and removed pods when their pod.LogRetention is over.
func (k *housekeeper) logsTask() periodicTask {
	return periodicTask{interval: logExpiryInterval, run: func(context.Context) error {
		k.loop.localPods.Pods.Config.ExpiringLogs.Expire(time.Now())
		return nil
	}}
}

// pressureTask measures the host's free resources, and reports the problems of its pod network.
func (k *housekeeper) pressureTask(p *platform) periodicTask {
	imagefs := ""
	return periodicTask{interval: pressureInterval, atStart: true, run: func(ctx context.Context) error {
		if dir, err := k.imageStore(ctx); err == nil { // while containerd is unreachable, the last directory is used
			imagefs = dir
		}
		r := p.measure(k.dataDir, imagefs)
		refused := nodes.Shorten(k.runtime.NetworkRefused())
		podRange, outdated := k.runtime.PodRangeStatus(), ""
		if len(podRange.Outdated) > 0 {
			outdated = nodes.Shorten(bridge.DescribeOutdated(core.OwnPods(k.loop.Env), podRange.Outdated))
		}
		_ = k.loop.Do(ctx, func() error { // after an error the loop has ended, or the next measurement reports it
			k.loop.hosts.UpdatePressure(r)
			k.loop.hosts.SetProblem(condition.PodNetworkRefused, reasons.ForwardingRefused, refused)
			k.loop.hosts.SetProblem(condition.PodRangeUnusable, reasons.SetupFailed, nodes.MessageOf(podRange.Err))
			k.loop.hosts.SetPodRangeOverlap(nodes.Shorten(podRange.Overlap))
			if k.loop.Node.Report.Problems[condition.PodRangeProblem.Type].Reason == reasons.PodRangeChanged {
				outdated = "" // that condition lists the pods, and the cause
			}
			k.loop.hosts.SetProblem(condition.PodAddressesOutdated, reasons.OutsidePodRange, outdated)
			return nil
		})
		return nil
	}}
}

// forwardingTask warns that an earlier release may have made the host a router. A condition would fail the health checks of an upgrade.
func (a *Agent) forwardingTask() periodicTask {
	check, cfg := a.cfg.platform().openForwarding, a.cfg.runtimeConfig(a.log)
	return periodicTask{interval: time.Hour, atStart: true, run: func(ctx context.Context) error {
		if warning := check(cfg, ctx); warning != "" {
			a.loop.Warn(reasons.HostForwardsAll, errors.New(warning))
		}
		return nil
	}}
}

// hostDNSTask gives running pods the host's current name servers.
func (k *housekeeper) hostDNSTask() periodicTask {
	follow := k.loop.localPods.Pods.Config.FollowHostDNS()
	return periodicTask{interval: pressureInterval, run: func(context.Context) error {
		if err := follow(func() []*corev1.Pod { return core.OwnPods(k.loop.Env) }); err != nil {
			k.log.Error("cannot give pods the host's name servers; will retry", "error", err)
		}
		return nil
	}}
}

const cniInterval = 2 * time.Second

// cniTask reports that the network of runtime.cniConf is not ready. Unlike with a kubelet, the Node stays Ready and gets no taint, because
// the pods on the host network do work.
func (k *housekeeper) cniTask() periodicTask {
	reported, replicated := "", false
	return periodicTask{interval: cniInterval, atStart: true, run: func(ctx context.Context) error {
		l, problem := k.loop, ""
		if err := k.runtime.NetworkNotReady(); err != nil {
			problem = nodes.Shorten("new pods without hostNetwork wait for a CNI network, which a DaemonSet may install: " + err.Error())
		}
		replicates := fleetlevel.Level7.EnabledAt(l.Fleet.Level())
		if problem == reported && replicates == replicated {
			return nil
		}
		flipped := (problem == "") != (reported == "")
		reported, replicated = problem, replicates
		_ = l.Do(ctx, func() error { // it fails only when the agent stops
			if flipped { // otherwise an update would stop the old pod first, and only then find that the warm pod is outdated
				l.localPods.Pods.DiscardNetworked("the host's CNI configuration appeared or became unusable")
			}
			l.hosts.SetProblem(condition.PodNetworkNotReady, reasons.NetworkPluginNotReady, problem)
			l.hosts.SaveReport() // with Report.CNI, once the fleet level allows it
			return nil
		})
		return nil
	}}
}

func (k *housekeeper) imageStore(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, core.RuntimeTimeout)
	defer cancel()
	return k.runtime.ImageStore(ctx)
}

// defaultRuntimeTask reports that containers get runc in place of containerd's default runtime, and tries that runtime again.
func (k *housekeeper) defaultRuntimeTask() periodicTask {
	reported := ""
	return periodicTask{interval: healthInterval, run: func(ctx context.Context) error {
		check, cancel := context.WithTimeout(ctx, core.RuntimeTimeout)
		defer cancel()
		// While containerd does not answer, the host is not ready, and the last result stays.
		if problem, err := k.runtime.CheckDefaultRuntime(check); err == nil && problem != reported {
			reported = problem
			k.loop.hosts.ReportProblem(ctx, condition.DefaultRuntimeUnusable, reasons.RuncUsed, nodes.Shorten(problem))
		}
		return nil
	}}
}

// importTask imports the archives in imagesDir whenever containerd connects, and checks regularly for new archives.
func (k *housekeeper) importTask() periodicTask {
	reported := ""
	return periodicTask{interval: 30 * time.Second, wake: [2]<-chan struct{}{k.loop.imports}, run: func(ctx context.Context) error {
		if !k.loop.ContainerdUp.Load() {
			return nil
		}
		err := k.runtime.ImportImages(ctx)
		if ctx.Err() != nil || errors.Is(err, runtime.ErrUnavailable) || nodes.MessageOf(err) == reported {
			return nil
		}
		if reported = nodes.MessageOf(err); err != nil {
			k.loop.Warn(reasons.ImageImportFailed, err)
		}
		k.loop.hosts.ReportProblem(ctx, condition.ImageImportFailed, reasons.InvalidArchive, nodes.MessageOf(err))
		return nil
	}}
}
