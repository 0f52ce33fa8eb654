package fleet

import (
	"bytes"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/hostlabels"
)

// noticeDelay is how much later than an object about a host the host's notice may arrive.
const noticeDelay = time.Hour

// isOfForgottenHost reports whether an object is the Report, the Node, the PodRange or an exclusion of an ephemeral host that the roster has
// forgotten, or whose name another host has taken.
// Doors store the Node of an ephemeral host with hostlabels.Ephemeral: any other Node may be meant for a host that has not joined yet.
func isOfForgottenHost(f *Connection, o cluster.Object) bool {
	if name, ok := nodes.OfKey(o.Key); ok {
		return name != f.Settings.Node && f.Roster.IsRetired(name, o.Credential)
	}
	isGone := func(name string) bool {
		_, listed := f.Roster.Standing(name)
		return !listed && time.Since(o.Time) > noticeDelay
	}
	if _, name, ok := objects.ParseExclusionKey(o.Key); ok {
		return isGone(name)
	}
	if name, ok := nodes.OfRangeKey(o.Key); ok && isGone(name) {
		r, err := nodes.ReadPodRange(o.Body)
		return err == nil && r.Ephemeral
	}
	node := readEphemeralNode(o)
	return node != nil && (isGone(node.Name) || nodes.IsOfEarlierHost(node, f.Roster.Certificate))
}

// readEphemeralNode returns the stored Node of an ephemeral host, and nil for any other object.
func readEphemeralNode(o cluster.Object) *corev1.Node {
	if ref, err := objects.RefOf(o.Key); err != nil || ref.Kind != manifest.KindNode || !bytes.Contains(o.Body, []byte(hostlabels.Ephemeral)) {
		return nil
	}
	object, _, err := objects.Read(o)
	if node, ok := object.(*corev1.Node); err == nil && ok && node.Labels[hostlabels.Ephemeral] == "true" {
		return node
	}
	return nil
}
