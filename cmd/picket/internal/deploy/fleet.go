package deploy

import (
	"context"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/picketd/picket/internal/manifest"
)

// kinds are those that a conversion creates. The users of an object come before it.
var kinds = []string{manifest.KindDaemonSet, manifest.KindConfigMap, manifest.KindSecret}

// Connection is a part of kubectl's factory.
type Connection interface {
	ToRESTConfig() (*rest.Config, error)
}

// fleet reads and writes the objects of one namespace.
type fleet struct {
	client    dynamic.Interface
	namespace string
}

func newFleet(connection Connection, namespace string) (*fleet, error) {
	config, err := connection.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	client, err := dynamic.NewForConfig(config)
	return &fleet{client, namespace}, err
}

func (f *fleet) resource(kind string) dynamic.ResourceInterface {
	return f.client.Resource(manifest.Resources()[kind].WithVersion("v1")).Namespace(f.namespace)
}

// get returns nil for an object that does not exist.
func (f *fleet) get(ctx context.Context, ref manifest.Ref) (manifest.Object, error) {
	object, err := f.resource(ref.Kind).Get(ctx, ref.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("cannot read %s: %v", ref, err)
	}
	return decode(object)
}

func (f *fleet) list(ctx context.Context, kind, selector string) (objects []manifest.Object, err error) {
	list, err := f.resource(kind).List(ctx, metav1.ListOptions{LabelSelector: selector})
	if err != nil {
		return nil, err
	}
	for i := range list.Items {
		object, err := decode(&list.Items[i])
		if err != nil {
			return nil, err
		}
		objects = append(objects, object)
	}
	return objects, nil
}

// write creates or updates an object, and returns the stored object.
func (f *fleet) write(ctx context.Context, c Change, dryRun ...string) (manifest.Object, error) {
	object, err := Unstructured(c.After)
	if err != nil {
		return nil, err
	}
	resource := f.resource(object.GetKind())
	if c.Before == nil {
		object, err = resource.Create(ctx, object, metav1.CreateOptions{DryRun: dryRun, FieldManager: fieldManager})
	} else {
		if len(dryRun) > 0 {
			object.SetResourceVersion("") // the status of a DaemonSet changes it all the time
		}
		object, err = resource.Update(ctx, object, metav1.UpdateOptions{DryRun: dryRun, FieldManager: fieldManager})
	}
	if err != nil {
		return nil, err
	}
	return decode(object)
}

func decode(object *unstructured.Unstructured) (manifest.Object, error) {
	body, err := object.MarshalJSON()
	if err != nil {
		return nil, err
	}
	return manifest.DecodeBody(body)
}

// Unstructured returns an object in the form that kubectl's commands use.
func Unstructured(object manifest.Object) (*unstructured.Unstructured, error) {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
	if err != nil {
		return nil, err
	}
	kind, converted := manifest.RefOf(object).Kind, &unstructured.Unstructured{Object: fields}
	converted.SetGroupVersionKind(manifest.Resources()[kind].WithVersion("v1").GroupVersion().WithKind(kind))
	return converted, nil
}
