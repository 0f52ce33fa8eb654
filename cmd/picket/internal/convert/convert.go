package convert

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/protect"
)

// source is where a service comes from.
type source struct {
	project *types.Project
	spell   func(key string) string // names a compose key as the user has written it
}

// converter converts one service.
type converter struct {
	*Result
	source
	service types.ServiceConfig

	name      string
	template  *corev1.PodTemplateSpec
	pod       *corev1.PodSpec
	container *corev1.Container
	data      []manifest.Object // its ConfigMaps and Secrets

	annotations      map[string]string // of the DaemonSet
	volumeNames      sets.Set[string]
	secretVariables  types.Mapping // the container gets them by envFrom
	hiddenTexts      types.Mapping // see addSecretVariable
	usesNodeName     bool          // see nodeNameVariable
	hasReportedLimit bool
}

// addService adds the DaemonSet of a service, with its ConfigMaps and Secrets.
func (r *Result) addService(from source, service types.ServiceConfig) {
	name := dnsLabel(service.Name)
	ds := &appsv1.DaemonSet{TypeMeta: metav1.TypeMeta{APIVersion: "apps/v1", Kind: manifest.KindDaemonSet}, ObjectMeta: metav1.ObjectMeta{Name: name}}
	ds.Annotations = map[string]string{}
	pod := &ds.Spec.Template.Spec
	pod.Containers, pod.NodeSelector = []corev1.Container{{Name: name}}, map[string]string{}
	maps.Copy(pod.NodeSelector, r.options.NodeSelector)
	c := &converter{
		Result: r, source: from, service: service, name: name, volumeNames: sets.New[string](),
		annotations: ds.Annotations, template: &ds.Spec.Template, pod: pod, container: &pod.Containers[0],
	}
	if name != service.Name {
		c.note("the DaemonSet for %s is named %s, because a name has only lowercase letters, digits and hyphens", service.Name, name)
	}
	if c.isOnHost() {
		c.runOnHost()
	}
	c.reportSettings("", reflect.ValueOf(service), c.spell)
	ds.Spec.Selector = &metav1.LabelSelector{MatchLabels: c.convertLabels()}
	c.template.Annotations[dockerlike.AnnotationDefaults] = dockerlike.DockerDefaults
	c.convertImage()
	c.convertPlacement()
	c.convertProcess()
	c.convertLifecycle()
	c.convertHealthCheck()
	c.convertResources()
	c.convertUlimits()
	c.convertPidsLimit()
	c.convertSecurity()
	c.convertNamespaces()
	c.convertNetwork()
	c.convertMounts()
	if len(c.data) > 0 { // neither variables nor single files change in a running container
		ds.Annotations[protect.RestartOnConfig] = "true"
	}
	c.convertAnnotations()
	c.checkOverrides()
	c.warnOfNoScrape()
	r.objects = append(append(r.objects, c.data...), ds)
}

// refuse reports a setting that cannot be converted, with the alternative.
func (c *converter) refuse(key, format string, args ...any) {
	if c.exceeded != nil && c.hasReportedLimit { // every further file fails for the same reason
		return
	}
	c.hasReportedLimit = c.exceeded != nil
	c.fail("%s: %s", c.spell(key), fmt.Sprintf(format, args...))
}

// reportDeclared is reportSettings for a declaration that the service uses. prefix is one such as declaredNetwork.
func (c *converter) reportDeclared(prefix, key, name string, declared any) {
	c.reportSettings(prefix, reflect.ValueOf(declared), func(field string) string { return c.spell(key) + ": " + name + "." + field })
}

var notInLabel = regexp.MustCompile(`[^a-z0-9]+`)

// dnsLabel returns a name that is valid for an object, a container and a volume, with room for a suffix.
func dnsLabel(text string) string {
	const maxLength = 50
	label := strings.Trim(notInLabel.ReplaceAllString(strings.ToLower(text), "-"), "-")
	return strings.Trim(label[max(0, len(label)-maxLength):], "-")
}

func (c *converter) convertImage() {
	s := c.service
	c.container.Image = s.Image
	if s.Image == "" {
		c.refuse("build", noBuild)
	}
	switch s.PullPolicy {
	case "":
	case types.PullPolicyAlways:
		c.container.ImagePullPolicy = corev1.PullAlways
	case types.PullPolicyNever:
		c.container.ImagePullPolicy = corev1.PullNever
	case types.PullPolicyMissing, types.PullPolicyIfNotPresent:
		c.container.ImagePullPolicy = corev1.PullIfNotPresent
	default:
		c.refuse("pull_policy", "%q is not supported; use always, missing or never", s.PullPolicy)
	}
	if s.Runtime != "" && s.Runtime != "runc" {
		c.pod.RuntimeClassName = &s.Runtime
		c.note("the runtime %s needs a RuntimeClass of that name", s.Runtime)
	}
}

func (c *converter) convertLifecycle() {
	s := c.service
	if s.StopSignal != "" {
		c.container.Lifecycle = &corev1.Lifecycle{StopSignal: new(corev1.Signal("SIG" + strings.TrimPrefix(strings.ToUpper(s.StopSignal), "SIG")))}
		c.pod.OS = &corev1.PodOS{Name: corev1.Linux} // Kubernetes requires it for a stop signal
	}
	if s.StopGracePeriod != nil {
		c.pod.TerminationGracePeriodSeconds = new(int64(dockerlike.Seconds(time.Duration(*s.StopGracePeriod))))
	}
	policy := ptr.Deref(ptr.Deref(s.Deploy, types.DeployConfig{}).RestartPolicy, types.RestartPolicy{})
	if !slices.Contains([]string{"", "always", "unless-stopped", "any"}, cmp.Or(policy.Condition, s.Restart)) {
		c.note("a DaemonSet restarts %s after every exit, whatever its restart policy. To run a command once on every host, use picket each", s.Name)
	}
	if s.GetScale() != 1 {
		c.refuse("deploy.replicas", "a DaemonSet runs one pod on each host; remove it, and select the hosts with deploy.placement.constraints")
	}
	if s.Deploy != nil && strings.HasSuffix(s.Deploy.Mode, "-job") {
		c.refuse("deploy.mode", "a DaemonSet restarts its container; to run a command once on every host, use picket each")
	}
	for _, name := range slices.Sorted(maps.Keys(s.DependsOn)) {
		if s.DependsOn[name].Condition == types.ServiceConditionCompletedSuccessfully {
			c.refuse("depends_on", "a DaemonSet cannot wait for %s to finish; remove it, and add it to the manifest's initContainers", name)
		}
		c.note("DaemonSets start in any order, so %s must retry until %s runs", s.Name, name)
	}
	switch logging := ptr.Deref(s.Logging, types.LoggingConfig{}); {
	case !slices.Contains([]string{"", "json-file", "local"}, logging.Driver):
		c.refuse("logging", "there is no log driver %s; remove it, and let a log shipper read /var/log/pods", logging.Driver)
	case len(logging.Options) > 0:
		c.note("the options of the log driver do not apply: each host rotates logs as its picketd.yaml sets")
	}
}
