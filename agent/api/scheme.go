package api

import (
	"fmt"
	"mime"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	batchv1 "k8s.io/api/batch/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	eventsv1 "k8s.io/api/events/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/json"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/clustercidr"
	"github.com/picketd/picket/internal/decodelimit"
)

// Media types of bodies.
const (
	mediaYAML     = "application/yaml"
	mediaProtobuf = "application/vnd.kubernetes.protobuf"
)

// codec decodes bodies and encodes responses for the served types only: client-go's scheme knows every Kubernetes API and costs
// megabytes.
type codec struct {
	scheme   *runtime.Scheme
	json     *json.Serializer
	yaml     *json.Serializer
	protobuf *protobuf.Serializer
}

// codecs is shared and immutable.
var codecs = newCodec()

func newCodec() *codec {
	scheme := runtime.NewScheme()
	scheme.AddKnownTypes(corev1.SchemeGroupVersion,
		&corev1.ConfigMap{}, &corev1.ConfigMapList{}, &corev1.Event{}, &corev1.EventList{}, &corev1.Namespace{}, &corev1.NamespaceList{},
		&corev1.Node{}, &corev1.NodeList{}, &corev1.Pod{}, &corev1.PodList{}, &corev1.Secret{}, &corev1.SecretList{},
		&corev1.Service{}, &corev1.ServiceList{}, &corev1.ServiceAccount{}, &corev1.ServiceAccountList{})
	scheme.AddKnownTypes(appsv1.SchemeGroupVersion,
		&appsv1.DaemonSet{}, &appsv1.DaemonSetList{}, &appsv1.ControllerRevision{}, &appsv1.ControllerRevisionList{})
	scheme.AddKnownTypes(authenticationv1.SchemeGroupVersion, &authenticationv1.SelfSubjectReview{}, &authenticationv1.TokenReview{})
	scheme.AddKnownTypes(authorizationv1.SchemeGroupVersion,
		&authorizationv1.SelfSubjectAccessReview{}, &authorizationv1.SelfSubjectRulesReview{}, &authorizationv1.SubjectAccessReview{})
	scheme.AddKnownTypes(batchv1.SchemeGroupVersion, &batchv1.Job{}, &batchv1.JobList{})
	scheme.AddKnownTypes(coordinationv1.SchemeGroupVersion, &coordinationv1.Lease{}, &coordinationv1.LeaseList{})
	scheme.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.Endpoints{}, &corev1.EndpointsList{})
	scheme.AddKnownTypes(discoveryv1.SchemeGroupVersion, &discoveryv1.EndpointSlice{}, &discoveryv1.EndpointSliceList{})
	scheme.AddKnownTypes(eventsv1.SchemeGroupVersion, &eventsv1.Event{}, &eventsv1.EventList{})
	scheme.AddKnownTypes(rbacv1.SchemeGroupVersion,
		&rbacv1.Role{}, &rbacv1.RoleList{}, &rbacv1.RoleBinding{}, &rbacv1.RoleBindingList{},
		&rbacv1.ClusterRole{}, &rbacv1.ClusterRoleList{}, &rbacv1.ClusterRoleBinding{}, &rbacv1.ClusterRoleBindingList{})
	scheme.AddKnownTypes(policyv1.SchemeGroupVersion, &policyv1.Eviction{}, &policyv1.PodDisruptionBudget{}, &policyv1.PodDisruptionBudgetList{})
	scheme.AddKnownTypes(networkingv1.SchemeGroupVersion,
		&networkingv1.NetworkPolicy{}, &networkingv1.NetworkPolicyList{}, &networkingv1.ServiceCIDR{}, &networkingv1.ServiceCIDRList{})
	scheme.AddKnownTypes(nodev1.SchemeGroupVersion, &nodev1.RuntimeClass{}, &nodev1.RuntimeClassList{})
	scheme.AddKnownTypes(schedulingv1.SchemeGroupVersion, &schedulingv1.PriorityClass{}, &schedulingv1.PriorityClassList{})
	scheme.AddKnownTypes(metricsv1beta1.SchemeGroupVersion, &metricsv1beta1.NodeMetrics{}, &metricsv1beta1.PodMetrics{})
	clustercidr.AddToScheme(scheme)
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	for _, r := range resources {
		metav1.AddToGroupVersion(scheme, r.GroupVersion)
	}
	strict := json.SerializerOptions{Strict: true, StreamingCollectionsEncoding: true}
	yaml := strict
	yaml.Yaml = true
	return &codec{
		scheme:   scheme,
		json:     json.NewSerializerWithOptions(json.DefaultMetaFactory, scheme, scheme, strict),
		yaml:     json.NewSerializerWithOptions(json.DefaultMetaFactory, scheme, scheme, yaml),
		protobuf: protobuf.NewSerializer(scheme, scheme),
	}
}

// acceptedBodies are the media types that decode supports.
const acceptedBodies = response.MediaJSON + ", " + mediaYAML + ", " + mediaProtobuf

// decoder returns the decoder for a Content-Type; nil when it is not supported.
func (c *codec) decoder(contentType string) runtime.Decoder {
	switch mediaType(contentType) {
	case response.MediaJSON:
		return c.json
	case mediaYAML:
		return c.yaml
	case mediaProtobuf:
		return boundedProtobuf{c}
	default:
		return nil
	}
}

// boundedProtobuf applies the limits that call.readBody applies to JSON and YAML. It measures the message as the type that the decoder
// chooses, because the body may declare a different kind than the route.
type boundedProtobuf struct{ *codec }

func (b boundedProtobuf) Decode(body []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	var envelope runtime.Unknown
	_, kind, err := b.protobuf.Decode(body, defaults, &envelope)
	if err != nil {
		return nil, nil, err
	}
	if kind.Kind != defaults.Kind {
		return nil, kind, fmt.Errorf("no kind %q is served here", kind.Kind)
	}
	like, err := b.scheme.New(*kind)
	if err == nil {
		err = decodelimit.Object.Protobuf(envelope.Raw, like)
	}
	if err != nil {
		return nil, kind, err
	}
	return b.protobuf.Decode(body, defaults, into)
}

// splitStrict separates unknown and duplicate fields, which are subject to fieldValidation, from errors that prevent decoding.
func splitStrict(err error) (problems []error, fatal error) {
	if strict, ok := runtime.AsStrictDecodingError(err); ok {
		return strict.Errors(), nil
	}
	return nil, err
}

// mediaType parses a Content-Type; an empty one is JSON.
func mediaType(contentType string) string {
	if contentType == "" {
		return response.MediaJSON
	}
	media, _, err := mime.ParseMediaType(contentType)
	if err != nil {
		return contentType
	}
	return media
}

// decode decodes a body into an object, whose type is the expected kind. problems are unknown and duplicate fields; the object is
// decoded nevertheless.
func (c *codec) decode(body []byte, contentType string, into runtime.Object) (problems []error, err error) {
	decoder := c.decoder(contentType)
	if decoder == nil {
		return nil, response.ErrUnsupportedMediaType(acceptedBodies)
	}
	want, _, err := c.scheme.ObjectKinds(into)
	if err != nil {
		return nil, err
	}
	out, got, err := decoder.Decode(body, &want[0], into)
	problems, err = splitStrict(err)
	switch {
	case err != nil && got != nil && got.Kind != "":
		return nil, apierrors.NewBadRequest(fmt.Sprintf("%s in version %q cannot be handled as a %s: %v", got.Kind, got.Version, want[0].Kind, err))
	case err != nil:
		return nil, apierrors.NewBadRequest(fmt.Sprintf("the object provided is unrecognized (must be of type %s): %s", want[0].Kind, yamlText(err)))
	case got.GroupVersion() != want[0].GroupVersion():
		return nil, apierrors.NewBadRequest(fmt.Sprintf("the API version in the data (%s) does not match the expected API version (%s)",
			got.GroupVersion(), want[0].GroupVersion()))
	case got.Kind != want[0].Kind || out != into:
		return nil, apierrors.NewBadRequest(fmt.Sprintf("%s in version %q cannot be handled as a %s: no kind %q is served here",
			got.Kind, got.Version, want[0].Kind, got.Kind))
	}
	into.GetObjectKind().SetGroupVersionKind(want[0])
	return problems, nil
}

// yamlText corrects the text of YAML errors about a key that is null.
func yamlText(err error) string { return strings.ReplaceAll(err.Error(), "%!s(<nil>)", "null") }

// newObject returns an empty object of a resource.
func (c *codec) newObject(r *resource) (Object, error) {
	obj, err := c.scheme.New(r.GroupVersionKind())
	if err != nil {
		return nil, err
	}
	object, ok := obj.(Object)
	if !ok {
		return nil, fmt.Errorf("cannot serve %s: %T has no metadata", r.Name, obj)
	}
	return object, nil
}
