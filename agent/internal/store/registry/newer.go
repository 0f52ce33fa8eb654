package registry

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// maxNewerHosts limits how many hosts are asked to write an object with fields that this host does not know.
const maxNewerHosts = 3

// NewerHosts returns the hosts that can write an object with fields that this host does not know: first the host that wrote it, then
// others that run another release. An earlier release than the last is no candidate.
func (m *Manager) NewerHosts(o cluster.Object, fields []string) *api.Newer {
	ref, _ := objects.RefOf(o.Key)
	own, install := m.Node.Report.Info.KubeletVersion, "the release that wrote them"
	var hosts []string
	for name, n := range m.hosts.Nodes {
		if name != m.Node.Name && n.Report.Level >= fleetlevel.Previous && n.Report.Info.KubeletVersion != own && m.hosts.Members[name].Alive {
			hosts = append(hosts, name)
		}
	}
	slices.Sort(hosts)
	if i := slices.Index(hosts, o.Origin); i > 0 {
		hosts[0], hosts[i] = hosts[i], hosts[0]
	}
	if origin, ok := m.hosts.Nodes[o.Origin]; ok && origin.Report.Info.KubeletVersion != own {
		install = fmt.Sprintf("%s (the release on %s)", origin.Report.Info.KubeletVersion, o.Origin)
	}
	return &api.Newer{Hosts: hosts[:min(len(hosts), maxNewerHosts)], Refusal: &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: http.StatusServiceUnavailable, Reason: metav1.StatusReasonServiceUnavailable,
		Message: fmt.Sprintf("%s was not changed: picketd %s on %s does not support its fields %s and would delete them. Install %s, or run the "+
			"command on a host that has that release",
			ref, own, m.Node.Name, strings.Join(fields, ", "), install),
	}}}
}

// NewerHostsForConfig is NewerHosts for the DaemonSets that a change of a ConfigMap rewrites. It returns nil if this host can write them
// all, or if no host runs another release: the write itself then refuses unknown fields.
func (m *Manager) NewerHostsForConfig(ref manifest.Ref) *api.Newer {
	if len(m.NewerHosts(cluster.Object{}, nil).Hosts) == 0 {
		return nil
	}
	for name, d := range m.specs.Entries {
		if !hasSnapshots(d.Object) || !slices.Contains(d.ConfigRefs(), ref) {
			continue
		}
		o, _ := m.Store.Get(objects.WorkloadKey(name))
		if fields := objects.UnknownFields(o); len(fields) > 0 {
			return m.NewerHosts(o, fields)
		}
	}
	return nil
}

// checkFieldsKnown refuses to replace an object with fields that this host does not know.
func (m *Manager) checkFieldsKnown(stored cluster.Object, b objects.Body) error {
	if m.Written.Has(stored) {
		return nil
	}
	if fields := manifest.UnknownFields(b.Object); len(fields) > 0 {
		return m.NewerHosts(stored, fields).Refusal
	}
	return nil
}
