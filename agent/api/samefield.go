package api

import (
	"slices"
	"strings"

	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/picketd/picket/agent/api/internal/merge"
	"github.com/picketd/picket/agent/manifest"
)

// SameField is like Clash.Same, for a clash of which only Clash.Field is known.
func SameField(field string, a, b manifest.Object) bool {
	converter, err := converterFor(a)
	if err != nil {
		return false
	}
	one, _, errA := toTyped(converter, a)
	other, _, errB := toTyped(converter, b)
	if errA != nil || errB != nil {
		return false
	}
	different, err := merge.ChangedFields(one, other)
	return err == nil && !slices.ContainsFunc(different, func(path fieldpath.Path) bool {
		return isWithin(path.String(), field) || isWithin(field, path.String())
	})
}

func isWithin(field, parent string) bool {
	rest, ok := strings.CutPrefix(field, parent)
	return ok && (rest == "" || rest[0] == '.' || rest[0] == '[')
}
