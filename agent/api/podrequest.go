package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/internal/spec/rbac"
)

// PodResult classifies a request on a port for pods.
type PodResult string

// The results of a pod's request.
const (
	PodServed          PodResult = "served" // includes other errors, such as a missing object
	PodRefused         PodResult = "refused"
	PodThrottled       PodResult = "throttled" // delayed, or answered with 429
	PodUnauthenticated PodResult = "unauthenticated"
)

// PodRequest describes a finished request on a port for pods. Its texts are short and printable, whatever the pod has sent.
type PodRequest struct {
	Pod     *corev1.Pod // nil without a valid token
	Kubelet bool        // on the kubelet's port
	Result  PodResult
	// Action is the verb and the resource or path of a refused request, without the object's name. Fix says what a user can do about it.
	// A served request has an Action if it shows that the refusals of that action are over.
	Action, Fix string
	// Granted reports whether RBAC grants the request now. It is nil unless a rule was missing.
	Granted func() bool
}

const (
	disableFeature = "disable the feature that sends this request"
	notServed      = "the pod API does not support this request; " + disableFeature
	// useLeases is the action of all requests that fail while Leases are unavailable.
	useLeases = "use Leases"
	// maxActionLength and maxFixLength bound the texts of a PodRequest, in bytes.
	maxActionLength, maxFixLength = 120, 300
)

// optionalKubeletPaths are missing from some kubelets too. The Datadog agent keeps asking for them, and works without them.
var optionalKubeletPaths = []string{"/spec", "/metrics/probes", "/metrics/slis"}

// describe classifies the result of an authenticated request.
func (p *podServer) describe(c *call, err error, delayed bool) PodRequest {
	r := PodRequest{Pod: c.user.pod(), Kubelet: p.kubelet != nil, Result: PodServed}
	if delayed || apierrors.IsTooManyRequests(err) {
		r.Result = PodThrottled
	}
	if apierrors.IsTooManyRequests(err) && c.resource != nil && c.isWrite() {
		r.Fix = printable(err.Error(), maxFixLength)
	}
	if c.isStoredLease() && r.Result == PodServed {
		r.Action = useLeases
		if apierrors.IsServiceUnavailable(err) {
			r.Result, r.Fix = PodRefused, printable(err.Error(), maxFixLength)
		}
	}
	isMissingPath := apierrors.IsNotFound(err) && c.resource == nil
	if !isMissingPath && !apierrors.IsForbidden(err) && !apierrors.IsMethodNotSupported(err) {
		return r
	}
	action, isUnknown := p.actionOf(c)
	switch {
	case apierrors.IsForbidden(err) && (!isUnknown || c.anyOf != nil):
		r.Fix, r.Granted = p.fixOf(c, err)
	case isMissingPath && !isUnknown && !r.Kubelet:
		return r // discovery: clients ask for an API group to learn whether it exists
	case isMissingPath && r.Kubelet && slices.Contains(optionalKubeletPaths, strings.TrimSuffix(c.URL.Path, "/")):
		return r
	default:
		r.Fix = notServed
	}
	r.Result, r.Action, r.Fix = PodRefused, printable(action, maxActionLength), printable(r.Fix, maxFixLength)
	return r
}

// actionOf returns the verb and the subject of a request. isUnknown means that the path has the form of a resource that is not served.
func (p *podServer) actionOf(c *call) (action string, isUnknown bool) {
	if c.resource != nil {
		return strings.TrimSuffix(c.verb+" "+c.resourceName()+"."+c.resource.Group, "."), false
	}
	parts := strings.Split(strings.Trim(c.URL.Path, "/"), "/")
	prefix := map[string]int{"api": 2, "apis": 3}[parts[0]]
	if p.kubelet != nil || prefix == 0 || len(parts) <= prefix {
		action = c.verb + " /" + strings.Join(parts[:min(2, len(parts))], "/") // further elements are names
		if p.kubelet != nil {
			action += " of the kubelet API"
		}
		return action, false
	}
	version, parts := strings.Join(parts[1:prefix], "/"), parts[prefix:]
	unknown := call{Request: c.Request, resource: &resource{}}
	if len(parts) > 1 && parts[0] == "watch" {
		action, parts = verbWatch, parts[1:]
	}
	if len(parts) > 2 && parts[0] == "namespaces" {
		parts = parts[2:]
	}
	name := parts[0]
	if len(parts) > 1 {
		unknown.name = parts[1]
	}
	if len(parts) > 2 {
		name += "/" + parts[2]
	}
	unknown.setVerb()
	return fmt.Sprintf("%s %s (%s)", cmp.Or(action, unknown.verb), name, version), !nodeProxyPath.MatchString(c.URL.Path)
}

// fixOf explains a 403. Unlike the error, a missing rule's text is the same for all objects and hosts.
func (p *podServer) fixOf(c *call, err error) (fix string, granted func() bool) {
	if _, why, found := strings.Cut(err.Error(), aboveCeiling); found {
		return aboveCeiling + why + "; " + disableFeature, nil
	}
	accounts, user, anyOf := &p.server.accounts, c.user, c.anyOf
	if anyOf == nil {
		anyOf = []rbac.Request{c.rbacRequest()}
	}
	granted = func() bool { return accounts.grantsAny(user, anyOf) }
	if granted() {
		return err.Error(), nil
	}
	_, problems := accounts.rules(user, "")
	fix = fmt.Sprintf("grant the ServiceAccount %s the rule %s", user.account.name, anyOf[0].Rule())
	if len(problems) > 0 {
		fix += " (" + problems[0] + ")"
	}
	return fix, granted
}

// printable shortens a text, and replaces the characters that could control a terminal or begin a line.
func printable(text string, length int) string {
	if len(text) > length {
		text = text[:length] + "..."
	}
	return strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII || !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, text)
}
