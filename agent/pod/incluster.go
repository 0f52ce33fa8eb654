package pod

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/runtime"
)

// The in-cluster configuration is added when a container is created. It is not in the pod's spec, so it changes no revision.

// API describes the Kubernetes API that the host serves to its pods. It is safe for concurrent use.
type API interface {
	// Serves reports whether the pod gets the address and the credentials. If not, its containers start without them.
	Serves(pod *corev1.Pod) bool
	// Address returns the API's IP address. Its port is APIPort.
	Address() string
	// CACertificate returns the authority of the API's certificate, in PEM form.
	CACertificate() ([]byte, error)
	// Token returns the pod's token for an audience; "" is the API. The result for a pod and an audience does not change.
	Token(pod *corev1.Pod, audience string) (string, error)
	// ServiceAccount finds a ServiceAccount. The result must not be modified.
	ServiceAccount(namespace, name string) (*corev1.ServiceAccount, bool)
}

// APIPort is the port at which pods reach the API.
const APIPort = 443

// APINames returns the DNS names of the API.
func APINames() []string {
	return []string{"kubernetes.default.svc." + DefaultClusterDomain, "kubernetes.default.svc", "kubernetes.default", "kubernetes"}
}

const (
	// tokenDir is where clients look for their credentials. In most images /var/run is a link to /run.
	tokenDir = "/var/run/secrets/kubernetes.io/serviceaccount"
	// tokenVolume cannot be the name of one of the pod's own volumes, because it has a dot.
	tokenVolume = "kube-api-access.picket"
)

// NeedsToken reports whether a pod's spec shows that it uses a token. Other pods get one too, but most of them never read it.
func NeedsToken(pod *corev1.Pod, api API) bool {
	return (asksForToken(pod) && resolver{pod: pod, api: api}.automountsToken()) || slices.ContainsFunc(pod.Spec.Volumes, projectsToken)
}

// asksForAPI reports whether a pod has a setting that makes sense only with the API.
func asksForAPI(pod *corev1.Pod) bool {
	return asksForToken(pod) || slices.ContainsFunc(pod.Spec.Volumes, projectsToken)
}

func asksForToken(pod *corev1.Pod) bool {
	hasAccount := podspec.Account(&pod.Spec) != podspec.DefaultAccount
	return hasAccount || isTrue(pod.Spec.AutomountServiceAccountToken) || dockerlike.AsksForPodAPI(pod.Annotations)
}

func projectsToken(v corev1.Volume) bool {
	return v.Projected != nil && slices.ContainsFunc(v.Projected.Sources, func(s corev1.VolumeProjection) bool { return s.ServiceAccountToken != nil })
}

// apiHostsEntry returns the lines of /etc/hosts for the API. It omits the names that the pod's hostAliases define.
func (r resolver) apiHostsEntry() string {
	if r.api == nil {
		return ""
	}
	names := APINames()
	names = append(names, names[0]+".") // some resolvers compare the final dot too
	names = slices.DeleteFunc(names, func(name string) bool {
		aliased := func(a corev1.HostAlias) bool { return slices.Contains(a.Hostnames, strings.TrimSuffix(name, ".")) }
		// As with a cluster DNS, the Service's name alone resolves only in its own namespace.
		return (name == "kubernetes" && r.pod.Namespace != metav1.NamespaceDefault) || slices.ContainsFunc(r.pod.Spec.HostAliases, aliased)
	})
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("\n# The API of this host.\n%s\t%s\n", r.api.Address(), strings.Join(names, "\t"))
}

// nodeHostsEntry returns the lines of /etc/hosts for the Node's name, which many charts use as the kubelet's address. It returns "" if the
// other lines define the name, or if it is the pod's hostname: the line would replace the full name that DNS has for the host.
func (r resolver) nodeHostsEntry(others string) string {
	hostHasNoAPI := r.api == nil && !r.hidesKubernetes
	if hostHasNoAPI || len(r.host.IPs) == 0 || (r.pod.Spec.HostNetwork && strings.EqualFold(r.host.Hostname, r.host.NodeName)) {
		return ""
	}
	for line := range strings.Lines(strings.ToLower(others)) {
		if entry, _, _ := strings.Cut(line, "#"); slices.Contains(strings.Fields(entry), r.host.NodeName) {
			return ""
		}
	}
	return fmt.Sprintf("\n# The Node of this pod.\n%s\t%s\n", r.host.IPs[0], r.host.NodeName)
}

// automountsToken reports whether the pod's containers get credentials. The pod's setting overrides that of its ServiceAccount.
func (r resolver) automountsToken() bool {
	if r.api == nil {
		return false
	}
	automount := r.pod.Spec.AutomountServiceAccountToken
	if account, ok := r.api.ServiceAccount(r.pod.Namespace, podspec.Account(&r.pod.Spec)); ok {
		automount = cmp.Or(automount, account.AutomountServiceAccountToken)
	}
	return ptr.Deref(automount, true)
}

// addToken adds a projected token. As with the kubelet, it belongs to the pod's user, so that a mode such as 0400 works.
func (r resolver) addToken(p payload, source *corev1.ServiceAccountTokenProjection, defaults fileDefaults) error {
	if r.api == nil {
		return nil // the API is off, or the Node has the condition PodAPIUnavailable
	}
	token, err := r.api.Token(r.pod, source.Audience)
	if err != nil {
		return err
	}
	defaults.user = cmp.Or(defaults.user, podUser(&r.pod.Spec))
	p[path.Clean(source.Path)] = defaults.newFile([]byte(token), nil, source.User)
	return nil
}

// podUser returns the user that all containers run as, or else the pod's runAsUser.
func podUser(spec *corev1.PodSpec) (common *int64) {
	inherited := ptr.Deref(spec.SecurityContext, corev1.PodSecurityContext{}).RunAsUser
	for i, c := range podspec.Containers(spec) {
		user := cmp.Or(ptr.Deref(c.SecurityContext, corev1.SecurityContext{}).RunAsUser, inherited)
		if i > 0 && !ptr.Equal(user, common) {
			return inherited
		}
		common = user
	}
	return common
}

// tokenPayload returns the files of tokenDir.
func (r resolver) tokenPayload() (payload, error) {
	ca, err := r.api.CACertificate()
	if err != nil {
		return nil, err
	}
	p := payload{
		corev1.ServiceAccountRootCAKey:    fileDefaults{}.newFile(ca, nil, nil),
		corev1.ServiceAccountNamespaceKey: fileDefaults{}.newFile([]byte(r.pod.Namespace), nil, nil),
	}
	return p, r.addToken(p, &corev1.ServiceAccountTokenProjection{Path: corev1.ServiceAccountTokenKey}, fileDefaults{})
}

// addTokenMount writes the pod's credentials to a tmpfs, and appends its mount to the container's own mounts, which take precedence.
func (x *executor) addTokenMount(v volumes, container string, mounts []runtime.Mount) ([]runtime.Mount, error) {
	if !v.automountsToken() || slices.ContainsFunc(mounts, func(m runtime.Mount) bool {
		return isInside(m.Destination, tokenDir) && isInside(path.Join(tokenDir, corev1.ServiceAccountTokenKey), m.Destination)
	}) {
		return mounts, nil
	}
	if parent := innermostMount(mounts, tokenDir); parent.ReadOnly && !v.isPayloadDir(parent.Source) { // the runtime could not create the mount point
		if x.cfg.OnEvent != nil && NeedsToken(v.pod, v.api) {
			x.cfg.OnEvent(v.pod, corev1.EventTypeWarning, reasons.TokenNotMounted, fmt.Sprintf("Container %s gets no service account token, because %s is "+
				"mounted read-only: mount the volume elsewhere, or set automountServiceAccountToken to false", container, parent.Destination))
		}
		return mounts, nil
	}
	x.payloadMu.Lock()
	defer x.payloadMu.Unlock()
	volume := &corev1.Volume{Name: tokenVolume}
	content, err := v.tokenPayload()
	if err == nil {
		err = v.mountPayload(volume, content)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot mount the service account token: %w", err)
	}
	return append(mounts, runtime.Mount{Source: v.path(volume), Destination: tokenDir, ReadOnly: true, Propagation: mountPropagation(nil), Relabel: true}), nil
}

// innermostMount returns the mount that contains dir, or the zero value if there is none.
func innermostMount(mounts []runtime.Mount, dir string) (found runtime.Mount) {
	for _, m := range mounts {
		if isInside(dir, m.Destination) && (found.Destination == "" || isInside(m.Destination, found.Destination)) {
			found = m
		}
	}
	return found
}

// isInside reports whether a path in a container is dir or below it.
func isInside(name, dir string) bool { return strings.HasPrefix(containerDir(name), containerDir(dir)) }

// containerDir returns a clean path with a final slash. It treats /var/run as /run.
func containerDir(p string) string {
	p = strings.TrimSuffix(path.Clean(p), "/") + "/"
	if strings.HasPrefix(p, "/var/run/") {
		return strings.TrimPrefix(p, "/var")
	}
	return p
}
