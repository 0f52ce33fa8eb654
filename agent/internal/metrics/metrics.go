// Package metrics converts a snapshot of the agent to Prometheus metrics, and serves them with the health checks. It does not depend on the
// agent or its loop.
package metrics

import (
	goruntime "runtime"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
	"github.com/picketd/picket/runtime"
)

// Snapshot holds the data for one scrape. It must not be modified after it is returned.
type Snapshot struct {
	Pods []*corev1.Pod // of this host

	ContainerdUp bool
	Images       int   // present in our containerd namespace
	ImageBytes   int64 // their total size
	// ImageTraffic counts the bytes of images since the agent started.
	ImageTraffic   struct{ FromHosts, FromRegistries, ToHosts int64 }
	ImagesReceived []runtime.ReceivedImage // for the images in use

	ManifestErrors map[string]int    // file -> number of errors; 0 for a file that is fine
	Objects        map[string]int    // kind -> number of objects in the store
	Events         map[string]uint64 // reason -> events recorded since the start

	Certificates map[string]time.Time // certificate -> expiry
	Fleet        *Fleet               // nil while this host has not joined
}

// Metrics holds the agent's own metrics, which it updates while it runs. A collector reads all others from a snapshot.
type Metrics struct {
	planDuration prometheus.Histogram
	reloadErrors prometheus.Counter
	lastReload   prometheus.Gauge
	podRequests  *prometheus.CounterVec

	ImagesRemoved, ImageBytesFreed prometheus.Counter
	// AuditMissing counts lines of the audit log.
	AuditMissing prometheus.Counter
}

// New registers all metrics with reg, and panics if it already has them. read returns the current snapshot; it is called concurrently and
// must not block.
func New(reg prometheus.Registerer, version string, read func() Snapshot) *Metrics {
	m := &Metrics{
		planDuration: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "picket_plan_duration_seconds", Help: "Time taken to plan one DaemonSet and to execute the plan.",
			Buckets: prometheus.ExponentialBuckets(0.0001, 4, 8), // 0.1 ms to 1.6 s
		}),
		reloadErrors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "picket_config_reload_errors_total", Help: "Configuration reloads that were rejected; the previous configuration stays in effect.",
		}),
		lastReload: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "picket_config_last_reload_successful", Help: "Whether the last configuration reload succeeded. It is 0 until a rejected file is corrected.",
		}),
		podRequests: newPodRequests(),
		ImagesRemoved: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "picket_image_gc_removed_images_total", Help: "Image names removed because the disk was nearly full, or a pull needed the space.",
		}),
		ImageBytesFreed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "picket_image_gc_freed_bytes_total", Help: "Bytes freed by removing images.",
		}),
		AuditMissing: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "picket_audit_missing_lines_total", Help: "Audit records that could not be written to the audit log.",
		}),
	}
	m.lastReload.Set(1)
	buildInfo := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "picket_build_info", Help: "The version of the agent; always 1.",
		ConstLabels: prometheus.Labels{"version": strings.ToValidUTF8(version, "?"), "goversion": goruntime.Version()},
	})
	buildInfo.Set(1)
	reg.MustRegister(m.planDuration, m.reloadErrors, m.lastReload, m.podRequests, m.ImagesRemoved, m.ImageBytesFreed, m.AuditMissing, buildInfo)
	reg.MustRegister(newSnapshotCollector(read))
	return m
}

func newPodRequests() *prometheus.CounterVec {
	requests := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "picket_pod_requests_total", Help: "Requests from pods, by server (api or kubelet) and result: served, refused, throttled (delayed, or " +
			"status 429) or unauthenticated (no valid token).",
	}, []string{"server", "result"})
	for _, result := range []api.PodResult{api.PodServed, api.PodRefused, api.PodThrottled, api.PodUnauthenticated} {
		requests.WithLabelValues("api", string(result))
		requests.WithLabelValues("kubelet", string(result))
	}
	return requests
}

// ObservePodRequest counts a request of a pod.
func (m *Metrics) ObservePodRequest(r api.PodRequest) {
	server := "api"
	if r.Kubelet {
		server = "kubelet"
	}
	m.podRequests.WithLabelValues(server, string(r.Result)).Inc()
}

// ObservePlan records the duration of a plan.
func (m *Metrics) ObservePlan(took time.Duration) { m.planDuration.Observe(took.Seconds()) }

// ObserveImageGC records the result of an image garbage collection.
func (m *Metrics) ObserveImageGC(c runtime.ImageCollection) {
	m.ImagesRemoved.Add(float64(len(c.Removed)))
	m.ImageBytesFreed.Add(float64(c.Freed))
}

// ObserveReload records the result of a configuration reload.
func (m *Metrics) ObserveReload(err error) {
	if err != nil {
		m.reloadErrors.Inc()
		m.lastReload.Set(0)
		return
	}
	m.lastReload.Set(1)
}

// snapshotCollector turns a snapshot into metrics.
type snapshotCollector struct {
	read func() Snapshot

	containerdUp, pods, images, imageBytes, received, sent, sources, manifestErrors, objects, events, expiry *prometheus.Desc

	fleet fleetDescs
}

func newSnapshotCollector(read func() Snapshot) *snapshotCollector {
	return &snapshotCollector{
		read:         read,
		containerdUp: newDesc("picket_containerd_up", "Whether containerd responds."),
		pods:         newDesc("picket_pods", "Pods of this host by phase.", "phase"),
		images:       newDesc("picket_images", "Images in the agent's containerd namespace."),
		imageBytes:   newDesc("picket_image_bytes", "Total size of the images in the agent's containerd namespace."),
		received:     newDesc("picket_image_received_bytes_total", "Bytes of images that this host has received, by source: hosts or registries.", "source"),
		sent:         newDesc("picket_image_sent_bytes_total", "Bytes of images that this host has sent to other hosts."),
		sources: newDesc("picket_image_source_bytes", "Bytes of each image in use that this host received, by source: hosts or registries. The "+
			"values survive a restart. Imported images, and images that an earlier release pulled, have no series. An image without a tag is named "+
			"after its repository.", "image", "source"),
		manifestErrors: newDesc("picket_manifest_errors", "Errors in a file of the manifests directory. While there are errors, the last valid "+
			"content of the file stays in effect.", "file"),
		objects: newDesc("picket_objects", "Objects of the fleet that this host stores, by kind.", "kind"),
		events:  newDesc("picket_events_total", "Events that this agent has recorded, by reason.", "reason"),
		expiry: newDesc("picket_certificate_expiry_timestamp_seconds", "Unix time at which a certificate expires: host (this host's "+
			"certificate), ephemeral (the same on an ephemeral host, which no alert reads) or authority (the trusted CA that expires last). Alert "+
			"if less than two weeks are left.", "certificate"),
		fleet: newFleetDescs(),
	}
}

// Describe sends the descriptions of all metrics.
func (c *snapshotCollector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.containerdUp, c.pods, c.images, c.imageBytes, c.received, c.sent, c.sources, c.manifestErrors, c.objects, c.events, c.expiry} {
		out <- d
	}
	c.fleet.describe(out)
}

// Collect reads one snapshot and sends its metrics.
func (c *snapshotCollector) Collect(out chan<- prometheus.Metric) {
	s, send := c.read(), sender(out)
	send.gauge(c.containerdUp, boolValue(s.ContainerdUp))
	send.gauge(c.images, float64(s.Images))
	send.gauge(c.imageBytes, float64(s.ImageBytes))
	send.counter(c.received, float64(s.ImageTraffic.FromHosts), "hosts")
	send.counter(c.received, float64(s.ImageTraffic.FromRegistries), "registries")
	send.counter(c.sent, float64(s.ImageTraffic.ToHosts))
	c.sendSources(send, s.ImagesReceived)
	for file, n := range s.ManifestErrors {
		send.gauge(c.manifestErrors, float64(n), file)
	}
	for kind, n := range s.Objects {
		send.gauge(c.objects, float64(n), kind)
	}
	for reason, n := range s.Events {
		send.counter(c.events, float64(n), reason)
	}
	for certificate, end := range s.Certificates {
		send.gauge(c.expiry, float64(end.Unix()), certificate)
	}
	phases := map[corev1.PodPhase]int{}
	for _, pod := range s.Pods {
		phases[pod.Status.Phase]++
	}
	for _, phase := range podPhases {
		send.gauge(c.pods, float64(phases[phase]), string(phase))
	}
	c.fleet.send(send, s.Fleet)
}

// sendSources sums images with the same name. An image without a tag is named after its repository.
func (c *snapshotCollector) sendSources(send sender, images []runtime.ReceivedImage) {
	type sum struct{ hosts, registries int64 }
	sums := map[string]sum{}
	for _, i := range images {
		s := sums[i.Name]
		sums[i.Name] = sum{s.hosts + i.FromHosts, s.registries + i.FromRegistries}
	}
	for name, s := range sums {
		send.gauge(c.sources, float64(s.hosts), name, "hosts")
		send.gauge(c.sources, float64(s.registries), name, "registries")
	}
}

// blockedFamily is picket's own, like restartsFamily and unstableFamily.
var blockedFamily = family[*appsv1.DaemonSet]{
	"picket_rollout_blocked", "Whether a rollout is blocked, by reason: HostStuck, HostLost, HostUnavailable, HostBehind, CannotMakePod, Paused, " +
		"RolledBack, WaveHeld, WaveStuck, RemovalHeld, AnomalyHeld, CheckFailed, CheckNotPassed or WindowClosed. The condition RolloutBlocked lists the hosts." + fleetWide, prometheus.GaugeValue,
	[]string{"namespace", "daemonset", "reason"},
	func(ds *appsv1.DaemonSet, put func(float64, ...string)) {
		possible := daemonset.BlockedReasons[:]
		if protect.Get(ds.Annotations, protect.Waves) != "" {
			possible = slices.Concat(possible, daemonset.WaveReasons[:])
		}
		if protect.IsOn(ds.Annotations) {
			possible = slices.Concat(possible, []string{reasons.RemovalHeld})
		}
		if protect.AnomalyPolicy(ds.Annotations) != protect.AnomalyIgnore {
			possible = slices.Concat(possible, []string{reasons.AnomalyHeld})
		}
		if ds.Annotations[wavecheck.Annotation] != "" {
			possible = slices.Concat(possible, []string{reasons.CheckFailed, reasons.CheckNotPassed})
		}
		if ds.Annotations[window.Annotation] != "" {
			possible = slices.Concat(possible, []string{reasons.WindowClosed})
		}
		if strings.EqualFold(protect.Get(ds.Annotations, protect.OnFailure), "Rollback") || revisionmeta.HasFailed(ds) {
			put(boolValue(revisionmeta.HasFailed(ds)), ds.Namespace, ds.Name, reasons.RolledBack)
		}
		for _, reason := range possible {
			is := func(condition appsv1.DaemonSetCondition) bool {
				return condition.Type == daemonset.ConditionBlocked && condition.Status == corev1.ConditionTrue && condition.Reason == reason
			}
			put(boolValue(slices.ContainsFunc(ds.Status.Conditions, is)), ds.Namespace, ds.Name, reason)
		}
	},
}

var restartsFamily = family[*corev1.Pod]{
	"picket_container_restarts_total", "Restarts of a container within its pod.", prometheus.CounterValue,
	[]string{"namespace", "pod", "container", "daemonset"},
	func(pod *corev1.Pod, put func(float64, ...string)) {
		daemonSet := ""
		if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind == "DaemonSet" {
			daemonSet = owner.Name
		}
		for _, statuses := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
			for _, status := range statuses {
				put(float64(status.RestartCount), pod.Namespace, pod.Name, status.Name, daemonSet)
			}
		}
	},
}

func newDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

// sender makes constant metrics. Label values may be anything (a file name, a taint of a hand-written config). Invalid UTF-8 in them
// is replaced, because one bad value would otherwise fail the whole scrape.
type sender chan<- prometheus.Metric

func (s sender) gauge(d *prometheus.Desc, value float64, labels ...string) {
	s.send(d, prometheus.GaugeValue, value, labels)
}

func (s sender) counter(d *prometheus.Desc, value float64, labels ...string) {
	s.send(d, prometheus.CounterValue, value, labels)
}

func (s sender) send(d *prometheus.Desc, kind prometheus.ValueType, value float64, labels []string) {
	for i := range labels {
		labels[i] = strings.ToValidUTF8(labels[i], "?")
	}
	metric, err := prometheus.NewConstMetric(d, kind, value, labels...)
	if err != nil {
		metric = prometheus.NewInvalidMetric(d, err)
	}
	s <- metric
}

// boolValue converts a boolean to the value of a metric.
func boolValue(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}

var unstableFamily = family[*corev1.Pod]{
	"picket_pod_unstable", "Whether a pod of this host is unstable, which means that it fails repeatedly. Pods of Jobs have no series.", prometheus.GaugeValue,
	[]string{"namespace", "pod"},
	func(pod *corev1.Pod, put func(float64, ...string)) {
		if owner := metav1.GetControllerOfNoCopy(pod); owner == nil || owner.Kind != "Job" { // a Job reports the failures of its pods
			put(boolValue(daemonset.Instability(pod) != nil), pod.Namespace, pod.Name)
		}
	},
}
