// Package helm reads the Secrets in which Helm stores its releases.
package helm

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/decodelimit"
)

// ReleaseOf returns the release that an object belongs to. Its name is "" if there is none.
func ReleaseOf(obj manifest.Object) types.NamespacedName {
	annotations := obj.GetAnnotations()
	return types.NamespacedName{Namespace: annotations["meta.helm.sh/release-namespace"], Name: annotations["meta.helm.sh/release-name"]}
}

// IsPending reports whether a Secret has a version of the release that Helm is about to apply.
func IsPending(s *corev1.Secret, release types.NamespacedName) bool {
	return s.Type == "helm.sh/release.v1" && s.Namespace == release.Namespace && s.Labels["name"] == release.Name &&
		strings.HasPrefix(s.Labels["status"], "pending-")
}

// Release is one version of a release.
type Release struct {
	ServerSide bool // Helm uses server-side apply
	Objects    map[manifest.Ref]map[string]any
}

// Read decodes a release.
func Read(s *corev1.Secret) (Release, error) {
	var stored struct {
		Manifest    string `json:"manifest"`
		ApplyMethod string `json:"apply_method"`
	}
	text, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(s.Data["release"])))
	if err == nil {
		err = json.NewDecoder(io.LimitReader(text, int64(decodelimit.Collection.Bytes))).Decode(&stored)
	}
	r := Release{ServerSide: stored.ApplyMethod == "ssa"}
	if err == nil {
		r.Objects, err = readObjects(stored.Manifest, s.Namespace)
	}
	if err != nil {
		return Release{}, fmt.Errorf("cannot read the Helm release in Secret %s/%s: %w", s.Namespace, s.Name, err)
	}
	return r, nil
}

// readObjects returns the DaemonSets and ConfigMaps in a stream of YAML documents.
func readObjects(text, namespace string) (map[manifest.Ref]map[string]any, error) {
	objects := map[manifest.Ref]map[string]any{}
	for documents := yaml.NewYAMLReader(bufio.NewReader(strings.NewReader(text))); ; {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return objects, nil
		}
		if err := cmp.Or(err, decodelimit.Object.YAML(document)); err != nil {
			return nil, err
		}
		var u unstructured.Unstructured
		if err := yaml.Unmarshal(document, &u.Object); err != nil {
			return nil, err
		}
		if kind := u.GetKind(); kind == manifest.KindDaemonSet || kind == manifest.KindConfigMap {
			objects[manifest.Ref{Kind: kind, Namespace: cmp.Or(u.GetNamespace(), namespace), Name: u.GetName()}] = u.Object
		}
	}
}

// Patches reports whether Helm is certain to patch an object, because the release adds or changes a field of it.
func (r Release) Patches(live manifest.Object) bool {
	object, ok := r.Objects[manifest.RefOf(live)]
	wanted, errWanted := json.Marshal(object)
	current, errCurrent := json.Marshal(live)
	schema, errSchema := strategicpatch.NewPatchMetaFromStruct(live)
	if !ok || cmp.Or(errWanted, errCurrent, errSchema) != nil {
		return ok
	}
	patch, err := strategicpatch.CreateThreeWayMergePatch(wanted, wanted, current, schema, true)
	return err != nil || string(patch) != "{}"
}

// ChangesData reports whether one of the release's ConfigMaps or Secrets has other data than the live object.
func (r Release) ChangesData(object manifest.Object) bool {
	live, isConfigMap := object.(*corev1.ConfigMap)
	if !isConfigMap {
		wanted := &corev1.Secret{}
		err := runtime.DefaultUnstructuredConverter.FromUnstructured(r.Objects[manifest.RefOf(object)], wanted)
		manifest.Default(wanted) // merges stringData
		return err != nil || !maps.EqualFunc(wanted.Data, object.(*corev1.Secret).Data, bytes.Equal)
	}
	var wanted corev1.ConfigMap
	err := runtime.DefaultUnstructuredConverter.FromUnstructured(r.Objects[manifest.RefOf(live)], &wanted)
	return err != nil || !maps.Equal(wanted.Data, live.Data) || !maps.EqualFunc(wanted.BinaryData, live.BinaryData, bytes.Equal)
}
