package registry

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/network/podranges"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/spec/hostlabels"
)

// WriteNode executes a client's write of a Node. The Node's host may be down: it applies the change when it returns.
func (m *Manager) WriteNode(w cache.Write) error {
	if w.Object == nil {
		return m.deleteNode(w)
	}
	if _, known := m.hosts.Nodes[w.Name]; !known || !m.hosts.InFleet(w.Name) {
		return apierrors.NewNotFound(nodes.Resource, w.Name)
	}
	written, ok := w.Object.(*corev1.Node)
	if !ok {
		return apierrors.NewMethodNotSupported(nodes.Resource, "write")
	}
	section, err := m.hosts.FullNode(w.Name).UserSection(written, m.NodeObject(w.Name))
	if err == nil && !w.DryRun {
		err = m.Objects.BeforePut()
	}
	if err != nil {
		return err
	}
	ranges, err := podranges.NodeWrites(m.hosts, w, written.Spec)
	if err != nil || w.DryRun {
		return err
	}
	nodes.TieToHost(&section, m.Fleet.Roster.Certificate(w.Name))
	write, err := m.PrepareWrite(w.Author, &section)
	if err != nil {
		return err
	}
	return m.Commit(append([]cluster.Write{write}, ranges...))
}

// PreviewNode returns the Node that a successful dry run would result in.
func (m *Manager) PreviewNode(written *corev1.Node) (*corev1.Node, error) {
	n := *m.hosts.FullNode(written.Name)
	section, err := n.UserSection(written, m.NodeObject(written.Name))
	if err != nil {
		return nil, err
	}
	n.Written, n.Range = &section, podranges.Preview(n.Range, written.Spec)
	preview := n.Compose()
	preview.ResourceVersion = written.ResourceVersion
	return preview, nil
}

// deleteNode deletes another host from the fleet, even if it is down or has left. It also deletes what users have set on its Node.
func (m *Manager) deleteNode(w cache.Write) error {
	if w.Name == m.Node.Name {
		return apierrors.NewForbidden(nodes.Resource, w.Name, fmt.Errorf("a host cannot delete itself: run the command on another door, or run picket "+
			"leave on %s", w.Name))
	}
	key := objects.Key(manifest.Ref{Kind: manifest.KindNode, Name: w.Name})
	if err := m.CheckWritable(key); err != nil {
		return apierrors.NewForbidden(nodes.Resource, w.Name, err)
	}
	if w.DryRun {
		return nil
	}
	if err := m.Fleet.DeleteHost(w.Name); err != nil {
		return err
	}
	if o, ok := m.Store.Get(key); ok && !o.Deleted {
		if err := m.clearNode(key, w); err != nil {
			return err
		}
	}
	m.hosts.RefreshMembers()
	return nil
}

// clearNode deletes a stored Node. For an ephemeral host it stores an empty Node instead, because a tombstone is never forgotten.
// Either takes effect on a full disk too.
func (m *Manager) clearNode(key string, w cache.Write) error {
	if !m.Fleet.Roster.IsEphemeral(w.Name) {
		return m.Commit([]cluster.Write{{Key: key, Deleted: true, Author: w.Author}})
	}
	empty := &corev1.Node{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: manifest.KindNode},
		ObjectMeta: metav1.ObjectMeta{Name: w.Name, Labels: map[string]string{hostlabels.Ephemeral: "true"}},
	}
	nodes.TieToHost(empty, m.Fleet.Roster.Certificate(w.Name))
	write, err := m.PrepareWrite(w.Author, empty)
	if err != nil {
		return err
	}
	return m.Commit([]cluster.Write{write})
}
