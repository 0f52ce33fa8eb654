package conflicts

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/network/services"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

var (
	errNoCommonBase  = errors.New("the versions have no common base to merge from")
	errJobsNotMerged = errors.New("versions of a Job are never merged, because the result could run what nobody has requested")
)

// mergeVersions returns the winner with the changes of the loser. After an error, elsewhere reports that another host may be able to merge.
func (m *Manager) mergeVersions(winner, loser cluster.Object) (p api.MergeResult, elsewhere bool, err error) {
	if objects.IsJobKey(winner.Key) {
		return p, false, errJobsNotMerged
	}
	if winner.Deleted || loser.Deleted {
		return p, false, errNoCommonBase
	}
	base, err := manifest.Object(nil), errNoCommonBase
	if winner.Birth == loser.Birth {
		base, elsewhere, err = m.baseOf(loser, winner)
	}
	if err != nil {
		if same := sameContent(winner, loser); same != nil {
			return api.MergeResult{Object: same}, false, nil
		}
		return p, elsewhere || winner.Withheld || loser.Withheld, err
	}
	into, err := readStrict(winner)
	if err != nil {
		return p, true, err
	}
	p, err = mergeInto(into, base, loser)
	if err != nil {
		return p, true, err
	}
	p.Clashes = slices.DeleteFunc(p.Clashes, func(c api.Clash) bool { return services.WasReassigned(p.Object, c.Field) || isDerived(c.Field) })
	if errs := manifest.Validate(p.Object, objects.Baseline(m.Store, p.Object, into)); len(errs) > 0 {
		return p, false, errs.ToAggregate()
	}
	return p, false, nil
}

// isDerived reports whether the registry computes a field from the merged ConfigMaps or the fleet, so that no user's change is lost with it.
func isDerived(field string) bool {
	return strings.HasSuffix(field, revisionmeta.AnnotationSnapshots) || strings.HasSuffix(field, revisionmeta.AnnotationSkipped) ||
		strings.HasSuffix(field, protect.AnnotationCopy)
}

// sameContent returns the object if two versions have the same content, and nil otherwise. The versions of a ConfigMap or Secret then differ
// because the doors of a new fleet have not agreed on objects.HashKey yet. Those of a Service may have different assigned addresses.
func sameContent(a, b cluster.Object) manifest.Object {
	x, errA := readStrict(a)
	y, errB := readStrict(b)
	if errA != nil || errB != nil {
		return nil
	}
	if ds, ok := y.(*appsv1.DaemonSet); ok { // the doors may have chosen different canaries
		protect.SetCopy(&ds.ObjectMeta, x.GetAnnotations()[protect.AnnotationCopy])
	}
	if manifest.Hash(x) != manifest.Hash(y) {
		return services.ChooseAssignment(x, y)
	}
	return x
}

// readStrict decodes an object. It refuses objects with unknown fields, because a merge would drop them.
func readStrict(o cluster.Object) (manifest.Object, error) {
	if fields := objects.UnknownFields(o); len(fields) > 0 {
		return nil, fmt.Errorf("a newer picketd wrote %s", strings.Join(fields, ", "))
	}
	object, _, err := objects.Read(o)
	return object, err
}

func mergeInto(into, base manifest.Object, o cluster.Object) (api.MergeResult, error) {
	lost, err := readStrict(o)
	if err != nil {
		return api.MergeResult{}, err
	}
	return api.MergeConflict(base, lost, into)
}

// baseOf returns the common ancestor of an object and others. If there are several, it merges them.
func (m *Manager) baseOf(o cluster.Object, others ...cluster.Object) (base manifest.Object, elsewhere bool, err error) {
	common, elsewhere, ok := m.Store.Common(o, others...)
	if !ok {
		return nil, elsewhere, errNoCommonBase
	}
	base, err = readStrict(common[0])
	if err != nil {
		return nil, true, err
	}
	for i, next := range common[1:] {
		older, elsewhere, err := m.baseOf(next, common[:i+1]...)
		if err != nil {
			return nil, elsewhere, err
		}
		p, err := mergeInto(base, older, next)
		if err != nil {
			return nil, false, err
		}
		base = p.Object
	}
	return base, false, nil
}

// writerOf returns the version that gave a field the value that it has in o. It finds only versions that are stored here and that the
// other object does not descend from.
func (m *Manager) writerOf(clash api.Clash, o, other cluster.Object) cluster.Object {
	now, _, err := objects.Read(o)
	if err != nil {
		return o
	}
	writer := o
	for _, earlier := range slices.Backward(m.Store.Ancestors(o)) {
		if was, _, err := objects.Read(earlier); err != nil || !clash.Same(was, now) {
			break
		}
		if known, _ := other.DescendsFrom(earlier); !known {
			writer = earlier
		}
	}
	return writer
}
