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

// PressureInterval is the kubelet's eviction monitoring period.
const PressureInterval = 10 * time.Second

// periodicTask is work that the agent repeats outside its loop, because it may block on a disk, containerd or DNS.
type periodicTask struct {
	interval time.Duration
	atStart  bool               // also run at startup
	wake     [2]<-chan struct{} // a signal runs the task immediately; nil for none
	run      func(ctx context.Context) error
}

// periodicTasks lists all tasks. An error from a task stops the agent.
func (a *Agent) periodicTasks() []periodicTask {
	k := &Housekeeper{Loop: a.Loop, Runtime: a.runtime, metrics: a.Metrics, Log: a.Log, dataDir: a.Config.DataDir}
	tasks := []periodicTask{
		a.pruneTask(),
		a.AddressTask(), a.listenAddressTask(), a.gossipKeysTask(), a.Certs.certificateTask(), a.Certs.renewalTask(), k.importTask(),
		k.pressureTask(a.Config.platform()), k.defaultRuntimeTask(), k.imageGCTask(), k.StorageTask(), k.logsTask(), k.expiryTask(), a.fleetNameTask(), a.healthTask(),
		a.forwardingTask(), k.hostDNSTask(), a.recoveryTask(), a.Certs.clockTask(), a.Certs.renewalKeyTask(), a.overloadTask(), a.neighborTableTask(),
		a.issuersTask(), a.comparisonTask(), k.diskUsersTask(a.Config.platform()),
	}
	if a.Config.Runtime.CNIConf != "" {
		tasks = append(tasks, k.cniTask())
	}
	if a.Loop.Reboot.HasMachine() {
		tasks = append(tasks, periodicTask{interval: reboot.InspectInterval, run: a.Loop.Reboot.Inspect})
	}
	if a.Trust.managed {
		tasks = append(tasks, a.followTask())
	}
	if len(a.Config.Runtime.ClusterDNS) > 0 {
		tasks = append(tasks, clusterDNSTask(a.Config.Runtime, a.Loop))
	}
	return tasks
}

// pruneTask forgets the objects whose files have moved to another door. If manifestsPrune is set, it deletes those that are in no file.
func (a *Agent) pruneTask() periodicTask {
	enabled := a.Config.ManifestsPrune
	return periodicTask{interval: pruner.Interval, run: func(ctx context.Context) error {
		a.Pruner.ForgetMoved(ctx)
		if enabled {
			a.Pruner.PruneAutomatically(ctx)
		}
		return nil
	}}
}

// recoveryTask looks for missing data, and writes a door's snapshots.
func (a *Agent) recoveryTask() periodicTask {
	m := a.Loop.Recovery
	return periodicTask{interval: recovery.Interval, atStart: true, wake: [2]<-chan struct{}{m.Wake}, run: func(ctx context.Context) error {
		m.Step(ctx)
		return nil
	}}
}

// comparisonTask measures the pods whose updates are compared.
func (a *Agent) comparisonTask() periodicTask {
	m := a.Loop.Rollout.Comparison
	return periodicTask{interval: anomaly.Interval, wake: [2]<-chan struct{}{m.Wake}, run: func(ctx context.Context) error {
		m.Measure(ctx)
		return nil
	}}
}

func (j periodicTask) Repeat(ctx context.Context) error {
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

// Housekeeper has the periodic tasks that manage the host's resources: images, disk usage, logs and pressure.
type Housekeeper struct {
	Loop    *Loop
	Runtime core.ContainerRuntime
	metrics *metrics.Metrics
	Log     *slog.Logger
	dataDir string
}

// expiryTask removes old changes from the cache.
func (k *Housekeeper) expiryTask() periodicTask {
	return periodicTask{interval: 20 * time.Second, run: func(context.Context) error {
		k.Loop.Cache.Expire()
		return nil
	}}
}

const (
	// StorageInterval is how often pods with a storage limit are measured. A pod that is slow to measure is measured less often, so that
	// measuring takes at most 1/storageTimeShare of the time, but at least once in MaxStorageInterval.
	StorageInterval    = 10 * time.Second
	storageTimeShare   = 50
	MaxStorageInterval = time.Minute
)

// StorageTask measures the disk usage of pods that have a limit, and evicts those that exceed it. It also evicts pods whose volumes
// were deleted.
func (k *Housekeeper) StorageTask() periodicTask {
	due := map[types.UID]time.Time{}
	volumes := &volumeWatch{Housekeeper: k}
	return periodicTask{interval: StorageInterval, run: func(ctx context.Context) error {
		volumes.check(ctx)
		next := map[types.UID]time.Time{}
		for _, p := range core.OwnPods(k.Loop.Env) {
			if p.DeletionTimestamp != nil || p.Status.Reason == reasons.Evicted || !pod.LimitsStorage(p) {
				continue
			}
			next[p.UID] = due[p.UID]
			if time.Now().Before(due[p.UID]) {
				continue
			}
			began := time.Now()
			k.measureStorage(ctx, p)
			next[p.UID] = began.Add(min(storageTimeShare*time.Since(began), MaxStorageInterval))
		}
		due = next
		return nil
	}}
}

// measureStorage measures one pod, and evicts it if it exceeds its limit. A failed measurement is repeated in the next period.
func (k *Housekeeper) measureStorage(ctx context.Context, p *corev1.Pod) {
	used, err := k.Loop.LocalPods.Pods.Config.Storage(ctx, p, k.Runtime.LayerUsage)
	if err != nil {
		k.Log.Debug("cannot measure the disk usage of a pod", "pod", p.Namespace+"/"+p.Name, "error", err)
	}
	if message := used.Exceeds(p); message != "" {
		_ = k.Loop.Do(ctx, func() error { return k.Loop.LocalPods.EvictPod(p.UID, message, false) }) // EvictPod reports its errors
	}
}

// ImageGCInterval is the kubelet's period.
const ImageGCInterval = 5 * time.Minute

// imageGCTask removes unused images when the disk is nearly full. It runs periodically, when disk pressure begins, and when a pull was
// refused for lack of space.
func (k *Housekeeper) imageGCTask() periodicTask {
	failed := false
	return periodicTask{interval: ImageGCInterval, wake: [2]<-chan struct{}{k.Loop.Hosts.DiskPressureBegan, k.Runtime.ImageRoomWanted()}, run: func(ctx context.Context) error {
		if !k.Loop.ContainerdUp.Load() {
			return nil
		}
		c, err := k.collectImages(ctx)
		k.metrics.ObserveImageGC(c)
		k.recordCollection(c, err, failed)
		if !isGCPostponed(err) {
			k.Loop.Removal.Check(ctx)
		}
		if failed && !isGCPostponed(err) {
			k.Loop.Hosts.ReportProblem(ctx, condition.ImageGCFailed, reasons.ImageGCFailed, nodes.MessageOf(err))
		}
		failed = err != nil
		return nil
	}}
}

func (k *Housekeeper) collectImages(ctx context.Context) (runtime.ImageCollection, error) {
	var pinned []string
	if err := k.Loop.Do(ctx, func() (err error) { pinned, err = k.Loop.Tags.PinnedImages(); return err }); err != nil {
		return runtime.ImageCollection{}, err
	}
	return k.Runtime.CollectImages(ctx, pinned)
}

// isGCPostponed reports whether a collection was skipped, which does not count as a failure.
func isGCPostponed(err error) bool {
	return errors.Is(err, tags.ErrNotAdopted) || errors.Is(err, runtime.ErrUnavailable) || errors.Is(err, context.Canceled)
}

// recordCollection reports the result of a collection with the kubelet's messages. Only the second failure in a row is an event.
func (k *Housekeeper) recordCollection(c runtime.ImageCollection, err error, failedBefore bool) {
	l := k.Loop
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
	*Housekeeper
	// checked has the directories that each pod had when its volumes were last found intact.
	checked map[types.UID]pod.Directories
}

// check inspects the mounts of new pods, and of pods whose directories have changed. The next call retries failed checks.
func (w *volumeWatch) check(ctx context.Context) {
	l := w.Loop
	containers := sync.OnceValues(func() ([]runtime.ContainerStatus, error) { return w.Runtime.Containers(ctx) })
	checked := map[types.UID]pod.Directories{}
	for _, p := range criticalLast(core.OwnPods(l.Env)) {
		if p.DeletionTimestamp != nil || p.Status.Reason == reasons.Evicted || pods.IsFinished(p) {
			continue
		}
		before, known := w.checked[p.UID]
		now := l.LocalPods.Pods.Config.Directories(p)
		if known && maps.Equal(before, now) {
			checked[p.UID] = now
			continue
		}
		deleted, err := volumeMissing(p, before, now), error(nil)
		if !deleted {
			deleted, err = mountsDeletedVolume(p, containers)
		}
		if deleted {
			message := fmt.Sprintf("The pod's volumes in %s were deleted on the host. ", l.LocalPods.Pods.Config.Dir)
			err = l.Do(ctx, func() error { return l.LocalPods.EvictPod(p.UID, message, true) })
		}
		switch {
		case err == nil && !deleted:
			checked[p.UID] = now
		case known:
			checked[p.UID] = before
		}
		if err != nil {
			w.Log.Debug("cannot check a pod's volumes", "pod", p.Namespace+"/"+p.Name, "error", err)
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
			if deleted, err := pod.HasDeletedVolume(p, c.Name, c.Pid); deleted || (err != nil && !errors.Is(err, fs.ErrNotExist)) {
				return deleted, err
			}
		}
	}
	return false, nil
}

const logExpiryInterval = 10 * time.Second

// logsTask removes the logs of old attempts and removed pods when their pod.LogRetention is over, and old exits.
func (k *Housekeeper) logsTask() periodicTask {
	return periodicTask{interval: logExpiryInterval, run: func(context.Context) error {
		k.Loop.LocalPods.Pods.Config.ExpiringLogs.Expire(time.Now())
		k.Loop.Exits.Expire(time.Now())
		return nil
	}}
}

// pressureTask measures the host's free resources, and reports the problems of its pod network.
func (k *Housekeeper) pressureTask(p *Platform) periodicTask {
	imagefs := ""
	comparison := k.Loop.Rollout.Comparison
	wake := [2]<-chan struct{}{comparison.PressureWanted, k.Runtime.NetworkRefusalChanges()}
	return periodicTask{interval: PressureInterval, atStart: true, wake: wake, run: func(ctx context.Context) error {
		dir, err := k.imageStore(ctx)
		if err == nil { // while containerd is unreachable, the last directory is used
			imagefs = dir
		}
		lacksImagefs := imagefs == "" && errors.Is(err, runtime.ErrUnavailable)

		r := p.Measure(k.dataDir, imagefs)
		k.reportPassedRules()
		refused := nodes.Shorten(k.Runtime.NetworkRefused())
		podRange, outdated := k.Runtime.PodRangeStatus(), ""
		if len(podRange.Outdated) > 0 {
			outdated = nodes.Shorten(bridge.DescribeOutdated(core.OwnPods(k.Loop.Env), podRange.Outdated))
		}
		_ = k.Loop.Do(ctx, func() error { // after an error the loop has ended, or the next measurement reports it
			sample := k.Loop.Hosts.UpdatePressure(r)
			if !lacksImagefs { // otherwise a restart could end the hold of a wave
				comparison.ObservePressure(sample)
			}
			k.Loop.Hosts.SetProblem(condition.PodNetworkRefused, reasons.ForwardingRefused, refused)
			k.Loop.Hosts.SetProblem(condition.PodRangeUnusable, reasons.SetupFailed, nodes.MessageOf(podRange.Err))
			k.Loop.Hosts.SetProblem(condition.PodRouteDiverted, reasons.PodRouteDiverted, nodes.Shorten(podRange.Diversion))
			k.Loop.LocalPods.ReportCutOffPrograms()
			k.Loop.Hosts.SetPodRangeOverlap(nodes.Shorten(podRange.Overlap))
			if k.Loop.Node.Report.Problems[condition.PodRangeProblem.Type].Reason == reasons.PodRangeChanged {
				outdated = "" // that condition lists the pods, and the cause
			}
			k.Loop.Hosts.SetProblem(condition.PodAddressesOutdated, reasons.OutsidePodRange, outdated)
			return nil
		})
		return nil
	}}
}

// reportPassedRules records an event for each rule of the host's firewall that may now refuse the traffic of running pods.
func (k *Housekeeper) reportPassedRules() {
	for _, rule := range k.Runtime.TakePassedRules() {
		k.Loop.Warn(reasons.FirewallRulesMoved, fmt.Errorf("picketd has moved its rules behind this rule, which now also applies to pods: %s", rule))
	}
}

// forwardingTask warns that an earlier release may have made the host a router. A condition would fail the health checks of an upgrade.
func (a *Agent) forwardingTask() periodicTask {
	check, cfg := a.Config.platform().OpenForwarding, a.Config.runtimeConfig(a.Log)
	return periodicTask{interval: time.Hour, atStart: true, run: func(ctx context.Context) error {
		if warning := check(cfg, ctx); warning != "" {
			a.Loop.Warn(reasons.HostForwardsAll, errors.New(warning))
		}
		return nil
	}}
}

// hostDNSTask gives running pods the host's current name servers.
func (k *Housekeeper) hostDNSTask() periodicTask {
	follow := k.Loop.LocalPods.Pods.Config.FollowHostDNS()
	return periodicTask{interval: PressureInterval, run: func(context.Context) error {
		if err := follow(func() []*corev1.Pod { return core.OwnPods(k.Loop.Env) }); err != nil {
			k.Log.Error("cannot give pods the host's name servers; will retry", "error", err)
		}
		return nil
	}}
}

const CNIInterval = 2 * time.Second

// cniTask reports that the network of runtime.cniConf is not ready. Unlike with a kubelet, the Node stays Ready and gets no taint, because
// the pods on the host network do work.
func (k *Housekeeper) cniTask() periodicTask {
	reported := ""
	return periodicTask{interval: CNIInterval, atStart: true, run: func(ctx context.Context) error {
		l, problem := k.Loop, ""
		if err := k.Runtime.NetworkNotReady(); err != nil {
			problem = nodes.Shorten("new pods without hostNetwork wait for a CNI network, which a DaemonSet may install: " + err.Error())
		}
		if problem == reported {
			return nil
		}
		flipped := (problem == "") != (reported == "")
		reported = problem
		_ = l.Do(ctx, func() error { // it fails only when the agent stops
			if flipped { // otherwise an update would stop the old pod first, and only then find that the warm pod is outdated
				l.LocalPods.Pods.DiscardNetworked("the host's CNI configuration appeared or became unusable")
			}
			l.Hosts.SetProblem(condition.PodNetworkNotReady, reasons.NetworkPluginNotReady, problem)
			return nil
		})
		return nil
	}}
}

func (k *Housekeeper) imageStore(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, core.RuntimeTimeout)
	defer cancel()
	return k.Runtime.ImageStore(ctx)
}

// defaultRuntimeTask reports that containers get runc in place of containerd's default runtime, and tries that runtime again.
func (k *Housekeeper) defaultRuntimeTask() periodicTask {
	reported := ""
	return periodicTask{interval: healthInterval, run: func(ctx context.Context) error {
		check, cancel := context.WithTimeout(ctx, core.RuntimeTimeout)
		defer cancel()
		// While containerd does not answer, the host is not ready, and the last result stays.
		if problem, err := k.Runtime.CheckDefaultRuntime(check); err == nil && problem != reported {
			reported = problem
			k.Loop.Hosts.ReportProblem(ctx, condition.DefaultRuntimeUnusable, reasons.RuncUsed, nodes.Shorten(problem))
		}
		return nil
	}}
}

// importTask imports the archives in imagesDir whenever containerd connects, and checks regularly for new archives.
func (k *Housekeeper) importTask() periodicTask {
	reported := ""
	return periodicTask{interval: 30 * time.Second, wake: [2]<-chan struct{}{k.Loop.imports}, run: func(ctx context.Context) error {
		if !k.Loop.ContainerdUp.Load() {
			return nil
		}
		err := k.Runtime.ImportImages(ctx)
		if ctx.Err() != nil || errors.Is(err, runtime.ErrUnavailable) || nodes.MessageOf(err) == reported {
			return nil
		}
		reported = nodes.MessageOf(err)
		if err != nil {
			k.Loop.Warn(reasons.ImageImportFailed, err)
		}
		k.Loop.Hosts.ReportProblem(ctx, condition.ImageImportFailed, reasons.InvalidArchive, nodes.MessageOf(err))
		return nil
	}}
}
