// Package pods manages the pods of this host: their records on disk, their workers, and the workers' reports. It makes no decisions.
package pods

import (
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/containertext"
	"github.com/picketd/picket/internal/protocol/exits"
	"github.com/picketd/picket/internal/protocol/instant"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/runtime"
)

// Resource is the name of pods in the API.
var Resource = schema.GroupResource{Resource: "pods"}

// Set creates, stops and publishes the pods of this host. Only the loop uses it.
type Set struct {
	Records RecordStore
	Config  *pod.Config
	cache   *cache.Cache
	log     *slog.Logger
	ByUID   Index
	ByOwner OwnerIndex
	// LastStops has the DaemonSets whose last pod did not stop cleanly. It is not saved.
	LastStops map[types.NamespacedName]exits.Outcome
	// Changes counts how often a pod was published or removed.
	Changes uint64
	// OnJobPodRemoved is called when the pod of a Job is gone. It may be nil.
	OnJobPodRemoved func(types.UID)

	saveAt       time.Time // when to retry the records that could not be saved; zero if there are none
	orderKnownAt time.Time // until then, more pods may stop for the cause of the last StopInOrder
	reports      reports
}

// New returns an empty set; Load reads the existing records. config is for the pods' workers, and New sets its callbacks.
func New(config *pod.Config, cache *cache.Cache) *Set {
	s := &Set{
		Records: RecordStore{config.Dir}, Config: config, cache: cache, log: config.Log, ByUID: Index{}, ByOwner: OwnerIndex{},
		LastStops: map[types.NamespacedName]exits.Outcome{},
		reports:   reports{byUID: map[types.UID]report{}, ready: make(chan struct{}, 1)},
	}
	config.Prefetch = make(chan struct{}, prefetchesAtOnce)
	s.reportTo(config)
	return s
}

// Pod is one pod on this host.
type Pod struct {
	Record
	Worker   *pod.Worker // nil until containerd has listed the running containers
	PortWait PortWait
	// Listeners is the last check of the host's listeners for a pod that does not have its ports yet.
	Listeners ListenerCheck
	Compared  Comparison
	// ContentsDeadline is when a new bare pod stops waiting for its ConfigMaps and Secrets; zero if it does not wait.
	ContentsDeadline time.Time
	// DebugDeadlines is ContentsDeadline for the debug containers that the worker has not got yet, by name.
	DebugDeadlines map[string]time.Time
	// Held is since when the adopted pod of a Job starts no container, because the Job may have ended meanwhile; zero if it may start them.
	Held        time.Time
	exited      bool // its last process has exited and its host ports are free, but its clean-up may still run
	cleanedUp   bool // the clean-up of an evicted or retired pod is done; its record is kept
	statusFinal bool // an earlier agent has retired it, so its worker only cleans up
	// unsaved means that the pod is stopping, but its record could not be saved.
	unsaved bool
	// waitingSince is when the pod first got a Stop with NotBefore.
	waitingSince time.Time

	// For warm pods only:
	Since        time.Time // when its preparation began
	ImagesOnly   bool      // only its images are pulled; it has no record
	prepared     bool
	problem      string    // why it cannot be prepared; "" if there is no problem
	problemSince time.Time // when that problem began; zero if there is none
	Dropped      bool      // it is being removed

	outdatedSince time.Time // see MarkMixedConfig
}

// HasEnded reports whether the last process of a stopped pod has exited.
func (h *Pod) HasEnded() bool { return h.Stop != nil && h.exited }

// IsNameOrUIDInUse reports whether another pod on this host has the uid or the name of a new one.
func (s *Set) IsNameOrUIDInUse(p *corev1.Pod) bool {
	_, known := s.ByUID[p.UID]
	for _, h := range s.ByUID {
		known = known || (h.Pod.Name == p.Name && h.Pod.Namespace == p.Namespace) // warm pods are not in the cache
	}
	_, shown := s.cache.Get(Resource, p.Namespace, p.Name)
	return known || shown
}

// Create saves the record of a new pod and starts its worker. While the pod waits for a host port, the worker only pulls its images.
func (s *Set) Create(p *corev1.Pod, waits PortWait, contentsDeadline, now time.Time) error {
	p.CreationTimestamp = metav1.NewTime(now)
	p.Status.Phase = cmp.Or(p.Status.Phase, corev1.PodPending)
	h := &Pod{Record: Record{Pod: p}, PortWait: waits, ContentsDeadline: contentsDeadline}
	if err := s.Config.PermitStarts(p); err != nil {
		return err
	}
	s.findLayers(h)
	if err := s.Records.Save(h.Record, h.Layers != ""); err != nil {
		if pod.IsOfJob(p) {
			_ = s.Config.RemoveLeftovers(string(p.UID)) // otherwise the next agent does it
		}
		return err
	}
	s.dropNote(h)
	s.Add(h)
	s.Publish(h)
	s.Start(h, nil)
	return nil
}

// Start starts the worker of a pod. adopted are its existing containers.
func (s *Set) Start(h *Pod, adopted []runtime.ContainerStatus) {
	h.Worker = pod.Start(s.Config, h.Pod.DeepCopy(), pod.Begin{
		Adopted: adopted, Stop: h.StopRequest(), Stage: h.targetStage(), Held: !h.Held.IsZero(), OldPodWrites: s.ByOwner.oldPodWrites(h),
		Layers: h.Layers,
	})
	if (len(adopted) > 0 || pod.IsOfJob(h.Pod)) && h.targetStage() == pod.StageRun && !h.statusFinal {
		h.Pod.Status = h.Worker.Status() // before the next plan, which would replace a pod that does not seem to run
		s.Publish(h)
	}
}

// minimumStop is the shortest grace period in seconds, as in the kubelet. It leaves time for preStop hooks.
const minimumStop = 1

// Stop stops a pod. It saves the record before it notifies the worker, unless the disk is full. grace, in seconds, overrides the pod's
// grace period. A second call can only make the deadline earlier.
func (s *Set) Stop(uid types.UID, grace *int64, reason string, now time.Time) error {
	return s.stopPod(uid, grace, pod.Stop{Reason: reason}, now, s.saveStopping)
}

// StopByHand stops a daemon's pod for picket stop or picket restart. As with Docker's commands, the container keeps its files.
func (s *Set) StopByHand(h *Pod, reason string, now time.Time) error {
	return s.stopPod(h.Pod.UID, nil, pod.Stop{Reason: reason, KeepsLayers: s.leaveLayers(h)}, now, s.saveStopping)
}

// StopForUpdate stops an available pod in its host's turn. It fails if the record cannot be saved: a restarted agent would assume that the
// pod stays, and end the turn.
func (s *Set) StopForUpdate(uid types.UID, reason string, now time.Time) error {
	return s.stopPod(uid, nil, pod.Stop{Reason: reason}, now, func(_ *Pod, r Record, _ time.Time) error { return s.Records.Save(r, true) })
}

// stopPod completes stop with its deadline, and applies it.
func (s *Set) stopPod(uid types.UID, grace *int64, stop pod.Stop, now time.Time, save func(*Pod, Record, time.Time) error) error {
	h, ok := s.ByUID[uid]
	if !ok {
		return nil
	}
	seconds := max(ptr.Deref(cmp.Or(grace, h.Pod.Spec.TerminationGracePeriodSeconds), corev1.DefaultTerminationGracePeriodSeconds), minimumStop)
	stop.Deadline = instant.Max(now, stop.NotBefore).Add(pod.Grace(seconds))
	if s.ByOwner.hasPreparedWarm(Owner(h.Pod)) {
		stop.Linger = HandOverPause
	}
	if h.Stop != nil && !stop.Deadline.Before(h.Stop.Deadline) {
		return nil
	}
	if h.Stop != nil {
		stop.KeepsLayers = h.Stop.KeepsLayers
	}
	record := h.Record
	record.Stop = &stop
	record.Pod = h.Pod.DeepCopy()
	deadline := metav1.NewTime(stop.Deadline)
	record.Pod.DeletionTimestamp, record.Pod.DeletionGracePeriodSeconds = &deadline, &seconds
	if h.Stop == nil {
		record.Pod.Generation++ // as in Kubernetes, the first deletion counts as a change
	}
	if err := save(h, record, now); err != nil {
		return err
	}
	if !stop.NotBefore.IsZero() && h.waitingSince.IsZero() {
		h.waitingSince = now
	}
	if h.Stop == nil && !h.Warm {
		delete(s.LastStops, Owner(h.Pod))
	}
	h.Record = record
	s.Publish(h)
	if h.Worker != nil {
		h.Worker.Stop(stop)
	}
	if h.cleanedUp {
		s.Config.OnGone(string(uid)) // report it again, so that removePod deletes the record now
	}
	return nil
}

// removePod forgets a pod after its clean-up.
func (s *Set) removePod(h *Pod) {
	if (h.Evicted != nil || h.Retired) && h.Stop == nil {
		h.Worker, h.exited, h.cleanedUp = nil, true, true
		s.Publish(h)
		return
	}
	if pod.IsOfJob(h.Pod) {
		if err := s.Config.RemoveLogs(h.Pod); err != nil {
			s.log.Warn("cannot remove the pod's logs", "pod", h.Pod.Name, "error", err)
		}
		if s.OnJobPodRemoved != nil {
			s.OnJobPodRemoved(h.Pod.UID)
		}
	}
	if err := os.Remove(s.Records.pathOf(h.Pod)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("cannot remove the pod's record", "pod", h.Pod.Name, "error", err)
	}
	s.removeFromIndexes(h)
	s.Changes++
	s.cache.Delete(Resource, h.Pod.Namespace, h.Pod.Name)
}

// Publish puts a pod into the cache, unless it is warm.
func (s *Set) Publish(h *Pod) {
	if !h.Warm {
		s.Changes++
		p := h.APIPod()
		pod.AddStatusDetails(p)
		s.cache.Set(Resource, p)
	}
}

// Observed returns the planner's input for a DaemonSet's pods on this host.
func (s *Set) Observed(name types.NamespacedName) daemonset.Observed {
	var list []daemonset.Pod
	for _, h := range s.ByOwner.Of(name) {
		o := daemonset.Pod{
			UID: string(h.Pod.UID), Name: h.Pod.Name, Revision: revisionOf(h.Pod),
			Config: h.Pod.Annotations[daemonset.AnnotationConfig],
			Phase:  h.effectivePhase(), Created: h.Pod.CreationTimestamp.Time, Terminating: h.Stop != nil, Ended: h.isReplaceable(),
			Unstable: h.isUnstable(), Kept: h.Kept, Undecided: h.Compared.Undecided,
		}
		for _, c := range h.Pod.Status.Conditions {
			switch {
			case c.Type == dockerlike.PodUnhealthy:
				o.Unhealthy = true
			case c.Type != corev1.PodReady:
			case c.Status == corev1.ConditionTrue:
				o.Ready, o.ReadySince = true, c.LastTransitionTime.Time
			default:
				o.UnreadySince = c.LastTransitionTime.Time
			}
		}
		o.Containers = describeContainers(h.Pod, s.Config.Tags)
		o.Reason = containertext.Omit(daemonset.WaitingReason(h.Pod)) // it reaches conditions, events and the history
		o.Exit, o.Lost = h.lastExit()
		if grace := h.Pod.DeletionGracePeriodSeconds; h.Stop != nil && grace != nil {
			o.StoppedAt, o.EndsBy = h.Stop.Deadline.Add(-pod.Grace(*grace)), h.Stop.Deadline
		}
		if !h.waitingSince.IsZero() {
			o.StoppedAt = h.waitingSince
		}
		for _, ip := range h.Pod.Status.PodIPs {
			if addr, err := netip.ParseAddr(ip.IP); err == nil && !h.Pod.Spec.HostNetwork {
				o.IPs = append(o.IPs, addr)
			}
		}
		for i, c := range ContainerStatuses(h.Pod) {
			if c.Ready && i < 16 {
				o.ReadyContainers |= 1 << i
			}
			if c.Ready && c.State.Running == nil { // an init container that is done
				continue
			}
			o.Restarts += c.RestartCount
			if t := c.LastTerminationState.Terminated; t != nil && t.FinishedAt.After(o.LastRestart) {
				o.LastRestart = t.FinishedAt.Time
			}
			if t := c.State.Terminated; t != nil && o.Reason == "" && h.Stop == nil {
				o.Reason = t.Reason
			}
		}
		list = append(list, o)
	}
	return daemonset.Observed{Pods: list, Warm: s.observedWarm(name)}
}

// ContainerStatuses returns the statuses of a pod's containers in the order in which they start, without ephemeral ones.
func ContainerStatuses(p *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses)
}

const abandonTimeout = 5 * time.Second

// Abandon stops the workers and leaves the containers running.
func (s *Set) Abandon() {
	for _, h := range s.ByUID {
		if h.Worker != nil {
			h.Worker.Abandon()
		}
	}
	late := time.After(abandonTimeout)
	for _, h := range s.ByUID {
		if h.Worker == nil {
			continue
		}
		select {
		case <-h.Worker.Done():
		case <-late:
			s.log.Warn("timed out waiting for pod workers to stop")
			return
		}
	}
}

// UpdateOwner makes a DaemonSet the owner of the pods that refer to its name with another UID. The UIDs differ if the DaemonSet was
// recreated, or the state file was lost, while the pods ran.
func (s *Set) UpdateOwner(ds *appsv1.DaemonSet) {
	for _, h := range s.ByOwner.Of(types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}) {
		if h.Stop != nil || metav1.GetControllerOf(h.Pod).UID == ds.UID {
			continue
		}
		h.Pod = h.Pod.DeepCopy()
		for i := range h.Pod.OwnerReferences {
			h.Pod.OwnerReferences[i].UID = ds.UID
		}
		if err := s.Records.Save(h.Record, false); err != nil {
			s.log.Warn("cannot save the new owner in the pod's record", "pod", h.Pod.Name, "error", err)
		}
		s.Publish(h)
	}
}

// Owner returns the DaemonSet that a pod belongs to; for a bare pod, only the namespace (see package localpods). The name counts, not the uid,
// so that a DaemonSet that was lost and applied again finds its pods. For a Job's pod it returns the Job's internal DaemonSet.
func Owner(p *corev1.Pod) types.NamespacedName {
	switch owner := metav1.GetControllerOfNoCopy(p); {
	case owner == nil:
		return types.NamespacedName{Namespace: p.Namespace}
	case pod.IsOfJob(p):
		return types.NamespacedName{Namespace: p.Namespace, Name: daemonset.NameForJob(owner.Name)}
	default:
		return types.NamespacedName{Namespace: p.Namespace, Name: owner.Name}
	}
}

// BackfillConfig adds the config annotation to pods that lack it: they have waited for a ConfigMap or Secret, an older release created them,
// or their record was lost. It assumes that they have the current config. configOf returns "" if that is not known yet.
func (s *Set) BackfillConfig(name types.NamespacedName, configOf func(*corev1.Pod) string) {
	for _, h := range s.ByUID {
		if _, marked := h.Pod.Annotations[daemonset.AnnotationConfig]; marked || Owner(h.Pod) != name {
			continue
		}
		if config := configOf(h.Pod); config != "" {
			s.setConfig(h, config)
		}
	}
}

// AdoptConfig lets the pods of a DaemonSet count as having the current config, whichever they have started with.
func (s *Set) AdoptConfig(name types.NamespacedName, configOf func(*corev1.Pod) string) {
	for _, h := range s.ByOwner.Of(name) {
		if config := configOf(h.Pod); config != "" && config != h.Pod.Annotations[daemonset.AnnotationConfig] {
			s.setConfig(h, config)
		}
	}
}

// mixedConfig is a value of the config annotation that equals no hash.
const mixedConfig = "mixed"

// MarkMixedConfig marks the pods in which a container has started after their ConfigMaps or Secrets changed. That container has read the
// new contents, so its pod must be replaced even if the change is reverted.
func (s *Set) MarkMixedConfig(name types.NamespacedName, isCurrent func(*corev1.Pod) bool, now time.Time) {
	for _, h := range s.ByOwner.Of(name) {
		current := isCurrent(h.Pod)
		if !current && h.outdatedSince.IsZero() {
			h.outdatedSince = now
		}
		if h.outdatedSince.IsZero() || h.Pod.Annotations[daemonset.AnnotationConfig] == mixedConfig {
			continue
		}
		restarted := func(c corev1.ContainerStatus) bool {
			return c.State.Running != nil && !c.State.Running.StartedAt.Time.Before(h.outdatedSince)
		}
		if slices.ContainsFunc(h.Pod.Status.ContainerStatuses, restarted) || slices.ContainsFunc(h.Pod.Status.InitContainerStatuses, restarted) {
			s.setConfig(h, mixedConfig)
		} else if current {
			h.outdatedSince = time.Time{}
		}
	}
}

func (s *Set) setConfig(h *Pod, config string) {
	h.Pod = h.Pod.DeepCopy()
	metav1.SetMetaDataAnnotation(&h.Pod.ObjectMeta, daemonset.AnnotationConfig, config)
	if err := s.Records.Save(h.Record, false); err != nil {
		s.log.Warn("cannot save the version of the pod's ConfigMaps and Secrets in its record", "pod", h.Pod.Name, "error", err)
	}
}
