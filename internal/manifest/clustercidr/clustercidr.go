package clustercidr

import (
	"net/netip"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Kind is the name of the kind.
const Kind = "ClusterCIDR"

// GroupVersion and Resource identify ClusterCIDRs in the API.
var (
	GroupVersion = schema.GroupVersion{Group: "networking.x-k8s.io", Version: "v1"}
	Resource     = GroupVersion.WithResource("clustercidrs").GroupResource()
)

// ClusterCIDR is an address range from which doors assign a pod range (spec.podCIDRs of the Node) to each host.
type ClusterCIDR struct {
	metav1.TypeMeta `json:",inline"`
	// Standard object metadata.
	metav1.ObjectMeta `json:"metadata,omitempty"`
	// The range and the size of its parts. It cannot be changed.
	Spec Spec `json:"spec"`
}

// Spec describes the range. With both IP families, each host gets a pod range of each family.
type Spec struct {
	// The number of host bits in the range of each host, at least 4. With 8, a host gets a /24 of IPv4 and a /120 of IPv6.
	PerNodeHostBits int32 `json:"perNodeHostBits"`
	// An IPv4 range in CIDR notation, such as 10.244.0.0/16.
	IPv4 string `json:"ipv4,omitempty"`
	// An IPv6 range in CIDR notation, such as fd00:10:244::/112.
	IPv6 string `json:"ipv6,omitempty"`
}

// List is a list of ClusterCIDRs.
type List struct {
	metav1.TypeMeta `json:",inline"`
	// Standard list metadata.
	metav1.ListMeta `json:"metadata,omitempty"`
	// The ClusterCIDRs.
	Items []ClusterCIDR `json:"items"`
}

// AddToScheme registers the types.
func AddToScheme(scheme *runtime.Scheme) {
	scheme.AddKnownTypes(GroupVersion, &ClusterCIDR{})
	scheme.AddKnownTypeWithName(GroupVersion.WithKind(Kind+"List"), &List{})
}

// Prefixes returns the valid ranges, IPv4 first.
func (c *ClusterCIDR) Prefixes() (list []netip.Prefix) {
	for _, text := range []string{c.Spec.IPv4, c.Spec.IPv6} {
		if prefix, err := netip.ParsePrefix(text); err == nil {
			list = append(list, prefix)
		}
	}
	return list
}

// DeepCopyObject implements runtime.Object.
func (c *ClusterCIDR) DeepCopyObject() runtime.Object {
	return &ClusterCIDR{TypeMeta: c.TypeMeta, ObjectMeta: *c.ObjectMeta.DeepCopy(), Spec: c.Spec}
}

// DeepCopyObject implements runtime.Object.
func (l *List) DeepCopyObject() runtime.Object {
	out := &List{TypeMeta: l.TypeMeta, ListMeta: *l.ListMeta.DeepCopy()}
	if l.Items != nil {
		out.Items = make([]ClusterCIDR, len(l.Items))
	}
	for i := range l.Items {
		out.Items[i] = *l.Items[i].DeepCopyObject().(*ClusterCIDR)
	}
	return out
}

const modelPackage = "io.x-k8s.networking.v1."

// OpenAPIModelName returns the name of the type's schema.
func (ClusterCIDR) OpenAPIModelName() string { return modelPackage + Kind }

// OpenAPIModelName returns the name of the type's schema.
func (Spec) OpenAPIModelName() string { return modelPackage + Kind + "Spec" }

// OpenAPIModelName returns the name of the type's schema.
func (List) OpenAPIModelName() string { return modelPackage + Kind + "List" }
