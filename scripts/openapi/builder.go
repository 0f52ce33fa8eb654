package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/kube-openapi/pkg/builder3"
	"k8s.io/kube-openapi/pkg/common"
	"k8s.io/kube-openapi/pkg/spec3"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/picketd/picket/agent/api"
)

// builder makes the document of one group version.
type builder struct {
	gv schema.GroupVersion
	// kinds are the x-kubernetes-group-version-kind extensions by model name: kubectl finds the schema of a kind by them. Every
	// model named here gets into the document, with everything it refers to.
	kinds map[string][]any
	err   error // the first; checked at the end
}

func (b *builder) buildDocument(resources []apidiscoveryv2.APIResourceDiscovery) (*spec3.OpenAPI, error) {
	paths := map[string]*spec3.Path{}
	for i := range resources {
		b.addResource(&resources[i], paths)
	}
	if b.err != nil {
		return nil, b.err
	}
	config := &common.OpenAPIV3Config{
		GetDefinitions: GetOpenAPIDefinitions,
		GetDefinitionName: func(name string) (string, spec.Extensions) {
			if kinds := b.kinds[name]; len(kinds) > 0 {
				return name, spec.Extensions{gvkExtension: kinds}
			}
			return name, nil
		},
	}
	schemas, err := builder3.BuildOpenAPIDefinitionsForResources(config, slices.Sorted(maps.Keys(b.kinds))...)
	if err != nil {
		return nil, err
	}
	return &spec3.OpenAPI{
		Version:    "3.0.0",
		Info:       &spec.Info{InfoProps: spec.InfoProps{Title: "picket", Version: b.gv.String()}},
		Paths:      &spec3.Paths{Paths: paths},
		Components: &spec3.Components{Schemas: schemas},
	}, nil
}

const (
	gvkExtension    = "x-kubernetes-group-version-kind"
	actionExtension = "x-kubernetes-action"
)

// modelRef adds a kind's schema to the document, and returns a reference to it.
func (b *builder) modelRef(gvk schema.GroupVersionKind) *spec.Schema {
	obj, err := scheme.Scheme.New(gvk)
	if err != nil {
		b.err = fmt.Errorf("cannot find the type of %s: %w", gvk, err)
		return nil
	}
	named, ok := obj.(interface{ OpenAPIModelName() string })
	if !ok {
		b.err = fmt.Errorf("%T has no OpenAPI model name", obj)
		return nil
	}
	name := named.OpenAPIModelName()
	if _, known := b.kinds[name]; !known {
		b.kinds[name] = []any{extensionGVK(gvk)}
	}
	return spec.RefProperty("#/components/schemas/" + name)
}

func extensionGVK(gvk schema.GroupVersionKind) map[string]any {
	return map[string]any{"group": gvk.Group, "version": gvk.Version, "kind": gvk.Kind}
}

// addResource adds a resource's paths.
func (b *builder) addResource(r *apidiscoveryv2.APIResourceDiscovery, paths map[string]*spec3.Path) {
	gvk := schema.GroupVersionKind(*r.ResponseKind)
	collection := "/" + api.OpenAPIPath(b.gv) + "/"
	var where []*spec3.Parameter
	if r.Scope == apidiscoveryv2.ScopeNamespace {
		if slices.Contains(r.Verbs, "list") {
			paths[collection+r.Resource] = b.buildPath(gvk, []string{"list"}, nil)
		}
		collection += "namespaces/{namespace}/"
		where = append(where, pathParameter("namespace", "object name and auth scope, such as for teams and projects"))
	}
	collection += r.Resource
	paths[collection] = b.buildPath(gvk, intersect(r.Verbs, "list", "create", "deletecollection"), where)
	where = append(where, pathParameter("name", "name of the "+gvk.Kind))
	if verbs := intersect(r.Verbs, "get", "update", "patch", "delete"); len(verbs) > 0 {
		paths[collection+"/{name}"] = b.buildPath(gvk, verbs, where)
	}
	for _, sub := range r.Subresources {
		// Streaming subresources (exec, log) have their own bodies; the document has only their path and kind.
		paths[collection+"/{name}/"+sub.Subresource] = b.buildPath(schema.GroupVersionKind(*sub.ResponseKind), sub.Verbs, where)
	}
}

func intersect(verbs []string, wanted ...string) []string {
	return slices.DeleteFunc(wanted, func(v string) bool { return !slices.Contains(verbs, v) })
}

func (b *builder) buildPath(gvk schema.GroupVersionKind, verbs []string, where []*spec3.Parameter) *spec3.Path {
	p := &spec3.Path{PathProps: spec3.PathProps{Parameters: where}}
	for _, verb := range verbs {
		switch op := b.buildOperation(gvk, verb); verb {
		case "get", "list":
			p.Get = op
		case "create":
			p.Post = op
		case "update":
			p.Put = op
		case "patch":
			p.Patch = op
		case "delete", "deletecollection":
			p.Delete = op
		}
	}
	return p
}

var actions = map[string]string{"get": "get", "list": "list", "create": "post", "update": "put", "patch": "patch", "delete": "delete", "deletecollection": "deletecollection"}

func (b *builder) buildOperation(gvk schema.GroupVersionKind, verb string) *spec3.Operation {
	op := &spec3.Operation{
		VendorExtensible: spec.VendorExtensible{Extensions: spec.Extensions{actionExtension: actions[verb], gvkExtension: extensionGVK(gvk)}},
		OperationProps:   spec3.OperationProps{Parameters: queryParameters(verb)},
	}
	answer := gvk
	switch verb {
	case "list":
		answer.Kind += "List"
	case "delete", "deletecollection":
		answer = schema.GroupVersionKind{Version: "v1", Kind: "Status"}
		op.RequestBody = requestBody(b.modelRef(schema.GroupVersionKind{Version: "v1", Kind: "DeleteOptions"}), "application/json")
	case "create", "update":
		op.RequestBody = requestBody(b.modelRef(gvk), "application/json", "application/yaml", "application/vnd.kubernetes.protobuf")
	case "patch":
		op.RequestBody = requestBody(spec.RefProperty("#/components/schemas/"+metav1.Patch{}.OpenAPIModelName()),
			"application/apply-patch+yaml", "application/json-patch+json", "application/merge-patch+json", "application/strategic-merge-patch+json")
		if _, known := b.kinds[metav1.Patch{}.OpenAPIModelName()]; !known {
			b.kinds[metav1.Patch{}.OpenAPIModelName()] = nil
		}
	}
	op.Responses = &spec3.Responses{ResponsesProps: spec3.ResponsesProps{StatusCodeResponses: map[int]*spec3.Response{
		200: {ResponseProps: spec3.ResponseProps{Description: "OK", Content: mediaTypes(b.modelRef(answer), "application/json")}},
	}}}
	return op
}

func requestBody(model *spec.Schema, media ...string) *spec3.RequestBody {
	return &spec3.RequestBody{RequestBodyProps: spec3.RequestBodyProps{Content: mediaTypes(model, media...)}}
}

func mediaTypes(model *spec.Schema, media ...string) map[string]*spec3.MediaType {
	c := map[string]*spec3.MediaType{}
	for _, m := range media {
		c[m] = &spec3.MediaType{MediaTypeProps: spec3.MediaTypeProps{Schema: model}}
	}
	return c
}

func pathParameter(name, description string) *spec3.Parameter {
	return &spec3.Parameter{ParameterProps: spec3.ParameterProps{
		Name: name, In: "path", Description: description, Required: true, Schema: spec.StringProperty(),
	}}
}

// queryParameters returns the parameters of a verb. kubectl relies on server-side validation only if patch has fieldValidation.
func queryParameters(verb string) []*spec3.Parameter {
	var names string
	switch verb {
	case "list":
		names = "fieldSelector labelSelector limit:integer resourceVersion resourceVersionMatch sendInitialEvents:boolean timeoutSeconds:integer watch:boolean"
	case "create", "update":
		names = "dryRun fieldManager fieldValidation"
	case "patch":
		names = "dryRun fieldManager fieldValidation force:boolean"
	case "delete":
		names = "dryRun gracePeriodSeconds:integer propagationPolicy"
	case "deletecollection":
		names = "dryRun fieldSelector labelSelector gracePeriodSeconds:integer propagationPolicy"
	}
	var parameters []*spec3.Parameter
	for field := range strings.FieldsSeq(names) {
		name, kind, typed := strings.Cut(field, ":")
		if !typed {
			kind = "string"
		}
		parameters = append(parameters, &spec3.Parameter{ParameterProps: spec3.ParameterProps{
			Name: name, In: "query", Schema: &spec.Schema{SchemaProps: spec.SchemaProps{Type: []string{kind}}},
		}})
	}
	return parameters
}
