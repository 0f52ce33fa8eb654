package convert

import (
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

// updateSettings are the annotations that have an effect only on the DaemonSet. A test compares them with the reference.
var updateSettings = append(protect.Keys(),
	daemonset.AnnotationPaused, daemonset.AnnotationUnreachable, wavecheck.Annotation, window.Annotation, window.AnnotationIgnore)

// convertLabels returns the selector. Docker's labels may have any value, so some become annotations. The others stay labels, also
// those for Prometheus.
func (c *converter) convertLabels() map[string]string {
	selector := map[string]string{"app": c.name}
	if own, taken := c.service.Labels["app"]; taken && own != c.name {
		selector = map[string]string{"app.kubernetes.io/instance": c.name}
	}
	c.template.Labels, c.template.Annotations = maps.Clone(selector), map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(c.service.Labels)) {
		value := c.service.Labels[key]
		c.warnOfIdentity("labels", key, value)
		c.checkPair("labels", key, value)
		if slices.Contains(updateSettings, key) {
			c.warn("%s: %s has no effect as a label; set it with --annotation or annotations", c.spell("labels"), key)
		}
		if len(content.IsLabelValue(value)) > 0 {
			c.template.Annotations[key] = value
		} else {
			c.template.Labels[key] = value
		}
	}
	for _, key := range slices.Sorted(maps.Keys(ptr.Deref(c.service.Deploy, types.DeployConfig{}).Labels)) {
		if isForPrometheus(key) || slices.Contains(updateSettings, key) {
			c.warn("%s: %s has no effect there; move it to the service's annotations", c.spell("deploy.labels"), key)
		}
	}
	return selector
}

// convertAnnotations gives the update settings to the DaemonSet, in place of those that the conversion has chosen, and the rest to the pod.
func (c *converter) convertAnnotations() {
	for _, key := range slices.Sorted(maps.Keys(c.service.Annotations)) {
		value := c.service.Annotations[key]
		c.checkPair("annotations", key, value)
		if slices.Contains(updateSettings, key) {
			c.annotations[key] = value
			continue
		}
		if label, isLabel := c.service.Labels[key]; isLabel && label != value {
			c.warn("%s: %s is also a label with another value; remove one of them", c.spell("annotations"), key)
		}
		c.warnOfIdentity("annotations", key, value)
		c.template.Annotations[key] = value
	}
	if len(c.data) > 0 && strings.EqualFold(c.annotations[protect.RestartOnConfig], "false") {
		c.note("with %s=false, a change of an env file or a single mounted file applies only after picket rollout restart ds/%s",
			protect.RestartOnConfig, c.name)
	}
}

// warnOfNoScrape reports settings for Prometheus in a pod that does not ask to be scraped. The hosts give no reason for such a pod.
func (c *converter) warnOfNoScrape() {
	const scrape = "prometheus.io/scrape"
	keys := slices.AppendSeq(slices.Collect(maps.Keys(c.template.Labels)), maps.Keys(c.template.Annotations))
	if slices.ContainsFunc(keys, isForPrometheus) && !slices.Contains(keys, scrape) {
		c.warn("Prometheus does not discover %s without %s=true; add that annotation", c.service.Name, scrape)
	}
}

func isForPrometheus(key string) bool { return strings.HasPrefix(key, "prometheus.io/") }

// checkPair checks an item of the setting labels or annotations.
func (c *converter) checkPair(setting, key, value string) {
	c.expose(setting, value, c.variablesOfPair(key, value))
	switch {
	case slices.Contains(dockerlike.Annotations, key): // they give access to the host, which must show in the service's own settings
		c.refuse(setting, "remove %s: the conversion sets it, from settings such as devices, cgroup, tmpfs, volumes, healthcheck and ulimits", key)
	case len(content.IsLabelKey(key)) > 0:
		c.refuse(setting, "rename %q: a key has at most 63 letters, digits, dots, hyphens and underscores", key)
	}
}
