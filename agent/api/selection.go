package api

import (
	"cmp"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/spec/decodelimit"
)

// newSelection parses the selectors of a list or watch. Unknown fields are refused: ignoring one would select too much.
func newSelection(r *resource, namespace, labelSelector, fieldSelector string) (cache.Selection, error) {
	s := cache.Selection{Resource: r.storedAs().GroupResource(), Namespace: namespace}
	err := cmp.Or(decodelimit.Selector(labelSelector), decodelimit.Selector(fieldSelector))
	if err != nil {
		return s, apierrors.NewBadRequest(err.Error())
	}
	s.Labels, err = labels.Parse(labelSelector)
	if err != nil {
		return s, apierrors.NewBadRequest(err.Error())
	}
	s.Fields, err = fields.ParseAndTransformSelector(fieldSelector, r.storedField)
	if err != nil {
		return s, apierrors.NewBadRequest(err.Error())
	}
	for _, requirement := range s.Fields.Requirements() {
		if !cache.IsSelectable(s.Resource, requirement.Field, r.Namespaced) {
			return s, apierrors.NewBadRequest("field label not supported: " + requirement.Field)
		}
	}
	s.Name, _ = s.Fields.RequiresExactMatch("metadata.name")
	return s, nil
}
