package timing

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/protect"
)

// These are Kubernetes' defaults for a probe.
const (
	defaultPeriodSeconds    = 10
	defaultFailureThreshold = 3
)

// Warning is about one field of a DaemonSet.
type Warning struct{ Field, Text string }

// LateProbes warns about the liveness probes that cannot fail before the soak time of the first wave ends. Startup and readiness probes
// are never late, because the soak time begins when they have passed. defaults apply if the DaemonSet has no copy of the fleet's defaults.
func LateProbes(ds *appsv1.DaemonSet, defaults protect.Values) []Warning {
	soak := firstSoak(ds, defaults)
	if soak == 0 {
		return nil
	}
	return ofVariants(&ds.Spec.Template, func(spec *corev1.PodSpec) []Warning { return lateProbesOf(ds, spec, soak) })
}

// ofVariants returns the warnings about a template, and the further warnings about its overrides.
func ofVariants(template *corev1.PodTemplateSpec, warningsOf func(*corev1.PodSpec) []Warning) []Warning {
	warnings := warningsOf(&template.Spec)
	if overrides.IsCostly(template) {
		return warnings
	}
	for i, variant := range overrides.Of(template).Variants(template) {
		for _, w := range warningsOf(&variant.Spec) {
			if !slices.ContainsFunc(warnings, func(known Warning) bool { return known.Text == w.Text }) {
				w.Field = fmt.Sprintf("spec.template.metadata.annotations[%s], override %d", overrides.Annotation, i)
				warnings = append(warnings, w)
			}
		}
	}
	return warnings
}

// firstSoak returns the soak time of the first wave; 0 if there is none, or if a user ends the wave.
func firstSoak(ds *appsv1.DaemonSet, defaults protect.Values) time.Duration {
	values := defaults.For(ds.Annotations)
	if values != nil && len(protect.CopyOf(ds.Annotations).Values) == 0 {
		ds = ds.DeepCopy()
		protect.Copy{Values: values}.Store(&ds.ObjectMeta)
	}
	waves := daemonset.WavesOf(ds)
	if len(waves) == 0 {
		return 0
	}
	return waves[0].Soak
}

func lateProbesOf(ds *appsv1.DaemonSet, spec *corev1.PodSpec, soak time.Duration) (warnings []Warning) {
	available := availableAfter(ds, spec)
	for _, c := range containersOf(spec) {
		if c.LivenessProbe == nil {
			continue
		}
		fails := firstVerdict(c.LivenessProbe, cmp.Or(c.LivenessProbe.FailureThreshold, defaultFailureThreshold), c.startup)
		needed := c.start + fails - available
		if needed < soak {
			continue
		}
		warnings = append(warnings, Warning{c.field + ".livenessProbe", fmt.Sprintf(
			"the liveness probe of container %s needs %s to fail, so a broken canary can pass its soak time of %s. Lower initialDelaySeconds, "+
				"periodSeconds or failureThreshold (a startupProbe covers a slow start), or raise the first value of %s to at least %s",
			c.Name, format(fails), format(soak), protect.WaveSoak, format(needed.Truncate(time.Minute)+time.Minute))})
	}
	return warnings
}

// container is a container with the earliest times that its pod's probes allow.
type container struct {
	*corev1.Container
	field   string
	start   time.Duration // after the start of the pod
	startup time.Duration // from start until its startup probe passes
}

func containersOf(spec *corev1.PodSpec) (all []container) {
	var start time.Duration
	add := func(list string, i int, c *corev1.Container) {
		all = append(all, container{c, fmt.Sprintf("spec.template.spec.%s[%d]", list, i), start, firstSuccess(c.StartupProbe, 0)})
	}
	for i := range spec.InitContainers {
		add("initContainers", i, &spec.InitContainers[i])
		start += all[i].startup // the next container waits for a sidecar's startup probe
	}
	for i := range spec.Containers {
		add("containers", i, &spec.Containers[i])
	}
	return all
}

// availableAfter returns the shortest time from the start of a pod until it is available.
func availableAfter(ds *appsv1.DaemonSet, spec *corev1.PodSpec) time.Duration {
	var ready time.Duration
	for _, c := range containersOf(spec) {
		ready = max(ready, c.start+firstSuccess(c.ReadinessProbe, c.startup))
	}
	return ready + seconds(ds.Spec.MinReadySeconds)
}

// firstSuccess is firstVerdict for a probe that passes, or is nil.
func firstSuccess(p *corev1.Probe, notBefore time.Duration) time.Duration {
	if p == nil {
		return notBefore
	}
	return firstVerdict(p, cmp.Or(p.SuccessThreshold, 1), notBefore)
}

// firstVerdict returns how long after the start of its container a probe has run a number of checks.
func firstVerdict(p *corev1.Probe, checks int32, notBefore time.Duration) time.Duration {
	later := int64(checks-1) * int64(cmp.Or(p.PeriodSeconds, defaultPeriodSeconds))
	return max(seconds(p.InitialDelaySeconds), notBefore) + seconds(int32(min(later, math.MaxInt32))) // more could overflow
}

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }
