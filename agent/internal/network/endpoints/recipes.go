package endpoints

import (
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// maxAddresses is Kubernetes' limit for an Endpoints object.
const maxAddresses = 1000

// recipeOverhead is the approximate size in bytes of a recipe without its list of targets.
const recipeOverhead = 256

// recipe is the common part of both kinds of cache.Recipe.
type recipe struct {
	service *corev1.Service
	name    string
}

func (r recipe) GetNamespace() string { return r.service.Namespace }
func (r recipe) GetName() string      { return r.name }

// meta returns the metadata of an object, with the Service's labels and the given ones.
func (r recipe) meta(kind string, omitted int, own labels.Set) metav1.ObjectMeta {
	meta := metav1.ObjectMeta{
		Namespace: r.service.Namespace, Name: r.name, UID: daemonset.UID(kind, string(r.service.UID), r.name, 0),
		CreationTimestamp: r.service.CreationTimestamp, Labels: r.labelsWith(own),
	}
	if omitted > 0 {
		metav1.SetMetaDataAnnotation(&meta, api.AnnotationOmittedAddresses, strconv.Itoa(omitted))
	}
	return meta
}

func (r recipe) labelsWith(own labels.Set) labels.Set {
	all := labels.Merge(r.service.Labels, own)
	delete(all, corev1.IsHeadlessService)
	if isHeadless(r.service) {
		all[corev1.IsHeadlessService] = ""
	}
	return all
}

// sliceRecipe builds an EndpointSlice: the targets of a shard that have the same IP family and ports.
type sliceRecipe struct {
	recipe
	family  corev1.IPFamily
	targets []*target
	omitted int
}

// groupIntoSlices returns the slices of a shard, and the number of its omitted targets.
func groupIntoSlices(svc *corev1.Service, shard int, targets []*target) (recipes []cache.Recipe, omitted int) {
	for _, t := range targets {
		if t.omitted {
			omitted++
			continue
		}
		family := manifest.FamilyOf(t.address)
		i := slices.IndexFunc(recipes, func(r cache.Recipe) bool {
			slice := r.(*sliceRecipe)
			return slice.family == family && slice.targets[0].ports == t.ports
		})
		if i < 0 {
			name := fmt.Sprintf("%s-%02x%08x", svc.Name, shard, crc32.ChecksumIEEE([]byte(string(family)+string(t.ports))))
			i, recipes = len(recipes), append(recipes, &sliceRecipe{recipe: recipe{svc, name}, family: family})
		}
		slice := recipes[i].(*sliceRecipe)
		slice.targets = append(slice.targets, t)
	}
	return recipes, omitted
}

func newPlaceholder(svc *corev1.Service, omitted int) *sliceRecipe {
	r := &sliceRecipe{recipe: recipe{svc, svc.Name + "-empty"}, family: corev1.IPv4Protocol, omitted: omitted}
	if families := familiesOf(svc); len(families) > 0 {
		r.family = families[0]
	}
	return r
}

func (r *sliceRecipe) ownLabels() labels.Set {
	return labels.Set{discoveryv1.LabelServiceName: r.service.Name, discoveryv1.LabelManagedBy: "endpointslice-controller.k8s.io"}
}

func (r *sliceRecipe) Size() int { return recipeOverhead + 8*len(r.targets) }

func (r *sliceRecipe) Same(other cache.Recipe) bool {
	o := other.(*sliceRecipe)
	return r.service == o.service && r.omitted == o.omitted && slices.EqualFunc(r.targets, o.targets, sameTarget)
}

func (r *sliceRecipe) Excluded(label labels.Selector, _ fields.Selector) bool {
	return label != nil && !label.Matches(r.labelsWith(r.ownLabels()))
}

func (r *sliceRecipe) Make() cache.Object {
	slice := &discoveryv1.EndpointSlice{
		TypeMeta:    metav1.TypeMeta{APIVersion: discoveryv1.SchemeGroupVersion.String(), Kind: "EndpointSlice"},
		ObjectMeta:  r.meta("EndpointSlice", r.omitted, r.ownLabels()),
		AddressType: discoveryv1.AddressType(r.family), Endpoints: make([]discoveryv1.Endpoint, len(r.targets)), Ports: []discoveryv1.EndpointPort{},
	}
	slice.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(r.service, corev1.SchemeGroupVersion.WithKind("Service"))}
	if len(r.targets) > 0 {
		for _, p := range r.targets[0].ports.resolve(r.service) {
			slice.Ports = append(slice.Ports, discoveryv1.EndpointPort{Name: &p.Name, Port: &p.Port, Protocol: &p.Protocol, AppProtocol: p.AppProtocol})
		}
	}
	for i, t := range r.targets {
		slice.Endpoints[i] = discoveryv1.Endpoint{
			Addresses:  []string{t.address.String()},
			Conditions: discoveryv1.EndpointConditions{Ready: &t.ready, Serving: &t.serving, Terminating: &t.terminating},
			TargetRef:  t.reference(r.service.Namespace), NodeName: &t.host, Hostname: nilIfEmpty(&t.hostname), Zone: nilIfEmpty(&t.zone),
			Hints: t.hints(ptr.Deref(r.service.Spec.TrafficDistribution, "")),
		}
	}
	return slice
}

func nilIfEmpty(s *string) *string {
	if *s == "" {
		return nil
	}
	return s
}

// hints returns the hints with which a proxy implements a Service's trafficDistribution.
func (t *target) hints(distribution string) *discoveryv1.EndpointHints {
	sameNode := distribution == corev1.ServiceTrafficDistributionPreferSameNode
	if distribution == "" || (t.zone == "" && !sameNode) {
		return nil
	}
	hints := &discoveryv1.EndpointHints{}
	if t.zone != "" {
		hints.ForZones = []discoveryv1.ForZone{{Name: t.zone}}
	}
	if sameNode {
		hints.ForNodes = []discoveryv1.ForNode{{Name: t.host}}
	}
	return hints
}

// endpointsRecipe builds the Endpoints object of a Service.
type endpointsRecipe struct {
	recipe
	targets [shardCount][]*target
}

func (r *endpointsRecipe) ownLabels() labels.Set {
	return labels.Set{"endpoints.kubernetes.io/managed-by": "endpoint-controller"}
}

// Size counts the headers of the shards' lists, and as much again for the list that a change replaces.
func (r *endpointsRecipe) Size() int { return recipeOverhead + 2*24*shardCount }

func (r *endpointsRecipe) Same(other cache.Recipe) bool {
	o := other.(*endpointsRecipe)
	return r.service == o.service && slices.EqualFunc(r.targets[:], o.targets[:], func(a, b []*target) bool { return slices.EqualFunc(a, b, sameTarget) })
}

func (r *endpointsRecipe) Excluded(label labels.Selector, _ fields.Selector) bool {
	return label != nil && !label.Matches(r.labelsWith(r.ownLabels()))
}

func (r *endpointsRecipe) Make() cache.Object {
	targets, omitted := r.listed()
	object := &corev1.Endpoints{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Endpoints"}, ObjectMeta: r.meta("Endpoints", omitted, r.ownLabels())}
	if len(targets) > maxAddresses {
		targets = targets[:maxAddresses]
		metav1.SetMetaDataAnnotation(&object.ObjectMeta, corev1.EndpointsOverCapacity, "truncated")
	}
	slices.SortFunc(targets, compareTargets)
	subsets := map[portNumbers]*corev1.EndpointSubset{}
	for _, t := range targets {
		if subsets[t.ports] == nil {
			subsets[t.ports] = &corev1.EndpointSubset{Ports: t.ports.resolve(r.service)}
		}
		list := &subsets[t.ports].NotReadyAddresses
		if t.ready {
			list = &subsets[t.ports].Addresses
		}
		*list = append(*list, corev1.EndpointAddress{IP: t.address.String(), Hostname: t.hostname, NodeName: &t.host, TargetRef: t.reference(r.service.Namespace)})
	}
	for _, ports := range slices.Sorted(maps.Keys(subsets)) {
		if subset := subsets[ports]; len(subset.Ports) > 0 || len(r.service.Spec.Ports) == 0 {
			object.Subsets = append(object.Subsets, *subset)
		}
	}
	return object
}

// listed returns the targets that belong in an Endpoints object, the ready ones first, and the number of those that are omitted.
func (r *endpointsRecipe) listed() (targets []*target, omitted int) {
	var notReady []*target
	for _, shard := range r.targets {
		for _, t := range shard {
			switch {
			case !t.primary:
			case t.omitted:
				omitted++
			case t.ready:
				targets = append(targets, t)
			case !t.terminating:
				notReady = append(notReady, t)
			}
		}
	}
	return append(targets, notReady...), omitted
}
