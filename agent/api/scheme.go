package api

import (
	"fmt"
	"mime"
	"strings"

	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/json"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"

	"github.com/picketd/picket/agent/api/internal/response"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/spec/decodelimit"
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
	scheme.AddKnownTypes(policyv1.SchemeGroupVersion, &policyv1.Eviction{}) // the body of a subresource
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	for _, r := range resources {
		scheme.AddKnownTypeWithName(r.GroupVersionKind(), r.Object)
		if r.List != nil {
			scheme.AddKnownTypeWithName(r.WithKind(r.Kind+"List"), r.List)
		}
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
func (c *codec) newObject(r *resource) (cache.Object, error) {
	obj, err := c.scheme.New(r.GroupVersionKind())
	if err != nil {
		return nil, err
	}
	object, ok := obj.(cache.Object)
	if !ok {
		return nil, fmt.Errorf("cannot serve %s: %T has no metadata", r.Name, obj)
	}
	return object, nil
}
