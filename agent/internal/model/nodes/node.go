// Package nodes composes Node objects from each host's Report, its status, and the fields that users wrote through the API. It also encodes
// the status that a host sends to other hosts.
package nodes

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/internal/spec/decodelimit"
	"github.com/picketd/picket/internal/spec/hostlabels"
)

// Resource is the name of nodes in the API.
var Resource = schema.GroupResource{Resource: "nodes"}

// Node holds the parts of a host's Node object. For other hosts the loop keeps only Report.Brief; Recipe.Node returns the full Report.
// Labels and taints from the host's config file can be changed only there; users can change all others through the API.
type Node struct {
	Name     string
	Report   Report
	Written  *corev1.Node                  // written through the API: labels, annotations, taints, unschedulable; nil if nothing was
	Range    *PodRange                     // nil if the host has never had a pod range
	Health   Health                        // nil until it is published
	Conflict *corev1.NodeCondition         // nil unless this agent has observed two hosts with this name
	ReadyAt  time.Time                     // when this host last saw Ready change
	Bare     map[types.NamespacedName]bool // the bare pods of another host that are published here
	Current  *corev1.Node                  // the composed Node; only for this host
	// Guarded means that labels below RestrictedPrefix come only from the API, so that a host cannot attract pods by labelling itself.
	Guarded bool
	// Door means that the host's certificate lets it write for the fleet.
	Door bool
	// DoorSince is when this agent last saw Door change.
	DoorSince time.Time
	// Ephemeral means that the host leaves the fleet when it shuts down or vanishes, and is forgotten later.
	Ephemeral bool
	// Rebooting is zero unless the host reboots for a Job, or has not returned from such a reboot.
	Rebooting fleetinfo.Reboot
}

// Health is a host's Status, or Unknown. Equal values give equal conditions.
type Health interface {
	Conditions() []corev1.NodeCondition
	Ready() corev1.NodeCondition
}

// IsTrustedLabel reports whether a compromised host cannot choose the value of a label on its Node.
func IsTrustedLabel(key string) bool {
	return strings.HasPrefix(key, hostlabels.RestrictedPrefix) || key == corev1.LabelHostname || key == hostlabels.Ephemeral
}

// RestrictedLabels returns the labels below RestrictedPrefix in the host's configuration.
func (n *Node) RestrictedLabels() map[string]string {
	labels := map[string]string{}
	for k, v := range n.Report.Labels {
		if strings.HasPrefix(k, hostlabels.RestrictedPrefix) {
			labels[k] = v
		}
	}
	return labels
}

// Report is what a host reports about itself. It is replicated under Key, and only the host itself may write it.
type Report struct {
	Created    metav1.Time           `json:"created"`
	ConfigFile string                `json:"configFile,omitempty"`
	Labels     map[string]string     `json:"labels,omitempty"` // config file
	Taints     []corev1.Taint        `json:"taints,omitempty"` // config file
	Addresses  []corev1.NodeAddress  `json:"addresses"`
	Capacity   corev1.ResourceList   `json:"capacity"`
	Info       corev1.NodeSystemInfo `json:"info"`
	Pods       []*corev1.Pod         `json:"pods,omitempty"` // see pods.Set.ExtraPods
	// Problems are the host's current problems, by condition.
	Problems map[corev1.NodeConditionType]Problem `json:"complaints,omitempty"`
	// MetricsPort serves /metrics. The Node shows it as the kubelet's port, where Prometheus looks for it.
	MetricsPort int32 `json:"metricsPort,omitempty"`
	// Level is the highest fleet level that the host's picketd supports (package fleetlevel). The first release omits it.
	Level uint `json:"level,omitempty"`
	// GossipKeys are the fingerprints of the gossip keys that the host uses. The first encrypts.
	GossipKeys []string `json:"gossipKeys,omitempty"`
	// Certificates is empty for hosts of earlier releases, and for hosts with self-generated certificates.
	Certificates Certificates `json:"certificates,omitzero"`
	// CNI is nil without runtime.cniConf.
	CNI     *CNISettings `json:"cni,omitempty"`
	Daemons DaemonFields `json:"daemons,omitzero"`
	// HasDropped means that the manifest files of this door have stopped defining an existing object.
	HasDropped bool `json:"hasDropped,omitempty"`
	// Copied has the values that the host's pods have copied from its Node, see EncodeCopied.
	Copied json.RawMessage `json:"copied,omitempty"`
	Reboot RebootReport    `json:"reboot,omitzero"`
	// PodRangeOverlap is the value of fleetinfo.AnnotationPodRangeOverlap.
	PodRangeOverlap string `json:"podRangeOverlap,omitempty"`
	// Stopped has the daemons that users have stopped on the host.
	Stopped stopped.List `json:"stopped,omitempty"`
}

// IsKnown reports whether the host's Report has arrived. Every release reports its architecture.
func (s Report) IsKnown() bool { return s.Info.Architecture != "" }

// Brief returns the fields that the loop needs from the Reports of other hosts.
func (s Report) Brief() Report {
	info := corev1.NodeSystemInfo{KubeletVersion: s.Info.KubeletVersion, Architecture: s.Info.Architecture}
	return Report{
		Addresses: s.Addresses, Info: info, Pods: s.Pods, Level: s.Level, Certificates: s.Certificates, HasDropped: s.HasDropped, Copied: s.Copied,
		Reboot: s.Reboot,
	}
}

// Problem is a problem that a host reports about itself, for example with its files. Since stays when only the message changes.
type Problem struct {
	Reason   string            `json:"reason"`
	Message  string            `json:"message"`
	Since    metav1.Time       `json:"since"`
	Findings []finding.Finding `json:"findings,omitempty"`
}

// ProblemCondition returns a condition that exists only while something is wrong.
func ProblemCondition(kind corev1.NodeConditionType, reason, message string, since time.Time) corev1.NodeCondition {
	return newCondition(kind, corev1.ConditionTrue, reasonText{reason, message}, since)
}

// Ready returns the condition Ready.
func (n *Node) Ready() corev1.NodeCondition {
	if n.Health == nil {
		return corev1.NodeCondition{}
	}
	return n.Health.Ready()
}

// Key returns the store's key of a Report.
func Key(name string) string { return kindHost + "//" + name }

// kindHost is not a kind of the API: users see Nodes.
const kindHost = "Host"

// OfKey is the inverse of Key.
func OfKey(key string) (name string, ok bool) { return strings.CutPrefix(key, kindHost+"//") }

// Write returns the write that stores the Report of a host.
func (s Report) Write(name string) (cluster.Write, error) {
	body, err := json.Marshal(s)
	if err != nil {
		return cluster.Write{}, fmt.Errorf("cannot store this host's report: %w", err)
	}
	return cluster.Write{Key: Key(name), Body: body, Hash: sha256.Sum256(body), Author: "picketd"}, nil
}

// StoredReport returns the stored Report of a host. It is zero if there is none.
func StoredReport(store *cluster.Store, name string) (report Report, err error) {
	o, ok := store.Get(Key(name))
	if !ok || o.Deleted {
		return report, nil
	}
	err = decodelimit.Collection.Unmarshal(o.Body, &report)
	return report, err
}

// Reference returns the Node's reference for events. As for a kubelet, its UID is the name: kubectl describe node searches for that.
func (n *Node) Reference() corev1.ObjectReference {
	return corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: n.Name, UID: types.UID(n.Name)}
}

// standardLabels returns the labels that the host sets itself, regardless of the config file.
func (n *Node) standardLabels() map[string]string {
	labels := hostlabels.Standard(n.Name, n.Report.Info.OperatingSystem, n.Report.Info.Architecture)
	if n.Ephemeral {
		labels[hostlabels.Ephemeral] = "true"
	}
	return labels
}

// hostLabels returns the labels that cannot be changed through the API.
func (n *Node) hostLabels() map[string]string {
	labels := map[string]string{}
	for k, v := range n.Report.Labels {
		if !n.Guarded || !strings.HasPrefix(k, hostlabels.RestrictedPrefix) {
			labels[k] = v
		}
	}
	maps.Copy(labels, n.standardLabels())
	return labels
}

// ignoredLabels returns the restricted labels in the host's configuration that its Node does not have, as arguments of kubectl label.
func (n *Node) ignoredLabels() string {
	if !n.Guarded {
		return ""
	}
	var ignored []string
	for key, value := range n.RestrictedLabels() {
		if _, set := n.userFields().Labels[key]; !set {
			ignored = append(ignored, key+"="+value)
		}
	}
	slices.Sort(ignored)
	return strings.Join(ignored, " ")
}

// allConditions returns all conditions. It omits the problems of an unreachable host, which may have been solved since.
func (n *Node) allConditions() (list []corev1.NodeCondition) {
	var problems map[corev1.NodeConditionType]Problem
	if n.Ready().Status != corev1.ConditionUnknown {
		problems = n.problems()
	}
	if _, isReported := problems[condition.NameTakenTwice.Type]; n.Conflict != nil && !isReported {
		list = append(list, *n.Conflict)
	}
	for _, kind := range slices.Sorted(maps.Keys(problems)) {
		p := problems[kind]
		list = append(list, ProblemCondition(kind, p.Reason, p.Message, p.Since.Time))
	}
	if s, ok := n.Health.(Status); ok && s.StorageError != "" && n.Report.Problems[condition.StorageFailed.Type].Message == "" {
		list = append(list, ProblemCondition(condition.StorageFailed.Type, reasons.CannotWrite, s.StorageError, s.StorageSince))
	}
	if ignored := n.ignoredLabels(); ignored != "" {
		message := fmt.Sprintf("a host cannot set labels with the prefix %s on itself: run picket label node %s %s, or remove the labels from the "+
			"host's picketd.yaml",
			hostlabels.RestrictedPrefix, n.Name, ignored)
		list = append(list, ProblemCondition(condition.LabelsIgnored.Type, reasons.RestrictedLabel, message, n.Report.Created.Time))
	}
	for _, c := range n.daemonConditions() {
		list = append(list, c.Value)
	}
	if n.Health != nil {
		list = append(list, n.Health.Conditions()...)
	}
	return list
}

// userFields returns the fields that users wrote through the API; never nil.
func (n *Node) userFields() *corev1.Node {
	if n.Written == nil {
		return &corev1.Node{}
	}
	return n.Written
}

// Compose builds the Node as users see it.
func (n *Node) Compose() *corev1.Node {
	conditions, written := n.allConditions(), n.userFields()
	labels := map[string]string{}
	maps.Copy(labels, written.Labels)
	delete(labels, hostlabels.Ephemeral) // it may be stored for an earlier host of this name
	delete(labels, labelIdentity)
	maps.Copy(labels, n.hostLabels())
	taints := slices.Clone(n.Report.Taints)
	for _, t := range slices.Concat(pressureTaints(conditions), written.Spec.Taints, n.unreachableTaints()) {
		if !slices.ContainsFunc(taints, func(o corev1.Taint) bool { return o.MatchTaint(&t) }) {
			taints = append(taints, t)
		}
	}
	if written.Spec.Unschedulable {
		taints = append(taints, corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule})
	}
	return &corev1.Node{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
		ObjectMeta: metav1.ObjectMeta{
			Name: n.Name, UID: daemonset.UID(manifest.KindNode, "", n.Name, 0), CreationTimestamp: n.Report.Created, Labels: labels, Annotations: n.allAnnotations(),
			ManagedFields: written.ManagedFields,
		},
		Spec: corev1.NodeSpec{
			Taints: taints, Unschedulable: written.Spec.Unschedulable, ProviderID: written.Spec.ProviderID,
			PodCIDR: n.Range.first(), PodCIDRs: n.Range.Strings(),
		},
		Status: corev1.NodeStatus{
			Capacity:    n.Report.Capacity,
			Allocatable: n.Report.Capacity,
			Conditions:  conditions,
			Addresses:   n.Report.Addresses,
			NodeInfo:    n.Report.Info,

			DeclaredFeatures: n.Report.declaredFeatures(),
			DaemonEndpoints:  corev1.NodeDaemonEndpoints{KubeletEndpoint: corev1.DaemonEndpoint{Port: n.Report.MetricsPort}},
		},
	}
}

// UserSection returns the part of a Node that clients may write. It refuses a Node with changes to what the host or its config file owns.
// shown is the Node that the write is based on.
func (n *Node) UserSection(written, shown *corev1.Node) (corev1.Node, error) {
	annotations, err := n.withoutDaemonAnnotations(written.Annotations, shown.Annotations)
	if err != nil {
		return corev1.Node{}, err
	}
	out := corev1.Node{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
		ObjectMeta: metav1.ObjectMeta{Name: n.Name, Annotations: annotations, ManagedFields: written.ManagedFields},
		Spec:       corev1.NodeSpec{Unschedulable: written.Spec.Unschedulable, ProviderID: written.Spec.ProviderID},
	}
	owned := n.hostLabels()
	for k, v := range owned {
		if got, ok := written.Labels[k]; !ok || got != v {
			return out, n.ownedFieldError("label", k)
		}
	}
	for k, v := range written.Labels {
		if _, ok := owned[k]; !ok {
			metav1.SetMetaDataLabel(&out.ObjectMeta, k, v)
		}
	}
	if err := n.markEphemeral(&out); err != nil {
		return out, err
	}
	for _, t := range n.Report.Taints {
		if !slices.ContainsFunc(written.Spec.Taints, func(o corev1.Taint) bool { return o.MatchTaint(&t) && o.Value == t.Value }) {
			return out, n.ownedFieldError("taint", t.ToString())
		}
	}
	for _, t := range written.Spec.Taints {
		fromConfig := slices.ContainsFunc(n.Report.Taints, func(o corev1.Taint) bool { return o.MatchTaint(&t) })
		if !fromConfig && !isDerivedTaint(t) && !isUnreachable(t) {
			t.TimeAdded = nil // the host keeps its own eviction timers
			out.Spec.Taints = append(out.Spec.Taints, t)
		}
	}
	return out, nil
}

// markEphemeral adds hostlabels.Ephemeral to the stored Node of an ephemeral host, so that the Node is forgotten with the host.
func (n *Node) markEphemeral(section *corev1.Node) error {
	if _, set := section.Labels[hostlabels.Ephemeral]; set {
		return apierrors.NewForbidden(Resource, n.Name, fmt.Errorf("label %s comes from the host's certificate: join the host with a token from picket token create --ephemeral", hostlabels.Ephemeral))
	}
	if n.Ephemeral {
		metav1.SetMetaDataLabel(&section.ObjectMeta, hostlabels.Ephemeral, "true")
	}
	return nil
}

func (n *Node) ownedFieldError(what, key string) error {
	if _, standard := n.standardLabels()[key]; standard && what == "label" {
		return apierrors.NewForbidden(Resource, n.Name, fmt.Errorf("label %s is set by the host itself and cannot be changed", key))
	}
	file := cmp.Or(n.Report.ConfigFile, "the agent's configuration")
	return apierrors.NewForbidden(Resource, n.Name, fmt.Errorf("%s %s is set in %s on %s: change it there (node.%ss)", what, key, file, n.Name, what))
}

// SameForPlacement reports whether two versions of a Node have the same labels, taints and stops, so that the same pods run there.
func SameForPlacement(a, b *corev1.Node) bool {
	if a == nil || b == nil {
		return false
	}
	hasSameStops := a.Annotations[stopped.Annotation] == b.Annotations[stopped.Annotation]
	return hasSameStops && maps.Equal(a.Labels, b.Labels) && slices.EqualFunc(a.Spec.Taints, b.Spec.Taints, equalTaints)
}

func equalTaints(a, b corev1.Taint) bool {
	return a.Key == b.Key && a.Value == b.Value && a.Effect == b.Effect
}

// Address returns the host's IP address; "" while it is not known.
func (n *Node) Address() string { return InternalIP(n.Report.Addresses) }

// InternalIP returns the first IP address of a host; "" if it has none.
func InternalIP(addresses []corev1.NodeAddress) string {
	for _, a := range addresses {
		if a.Type == corev1.NodeInternalIP {
			return a.Address
		}
	}
	return ""
}

// Addresses returns the addresses for a Node's status.
func Addresses(address, name string) []corev1.NodeAddress {
	return []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}, {Type: corev1.NodeHostName, Address: name}}
}

// declaredFeatures returns the optional kubelet features that the host implements, sorted, with Kubernetes' names.
func (s Report) declaredFeatures() []string {
	if !s.IsKnown() {
		return nil
	}
	return []string{"RestartAllContainersOnContainerExits", "VolumeBindMountOptions"}
}
