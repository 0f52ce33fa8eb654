package localpods

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/runtime"
)

// unknownOwners returns the DaemonSet of each pod whose DaemonSet this host does not know.
func (m *Manager) unknownOwners() map[types.UID]types.NamespacedName {
	owners := map[types.UID]types.NamespacedName{}
	for uid, containers := range m.Strays {
		name, _ := StrayIdentity(containers)
		if d, ok := m.specs.Entries[name]; !ok || d.Object == nil {
			owners[uid] = name
		}
	}
	for uid, h := range m.Pods.ByUID {
		name := pods.Owner(h.Pod)
		if d, ok := m.specs.Entries[name]; (!ok || !d.Known) && pods.IsDaemon(h.Pod) && h.Stop == nil && !h.Warm {
			owners[uid] = name
		}
	}
	return owners
}

// UnknownDaemonSets returns the DaemonSets that have a pod on this host, and that this host does not know.
func (m *Manager) UnknownDaemonSets() []types.NamespacedName {
	return slices.Compact(slices.SortedFunc(maps.Values(m.unknownOwners()), func(a, b types.NamespacedName) int { return strings.Compare(a.String(), b.String()) }))
}

// UnknownPods returns an error if there are UnknownDaemonSets. Nothing updates their pods.
func UnknownPods(m *Manager) error {
	var names []string
	for _, name := range m.UnknownDaemonSets() {
		names = append(names, name.String())
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("containers are running unmanaged, because their DaemonSets are unknown: %s. Apply or restore these DaemonSets, or stop the "+
		"containers with picket recover --accept-loss on this host", strings.Join(names, ", "))
}

// RemoveUnknown stops the pods of the UnknownDaemonSets. It kills those without a record, whose grace period is unknown.
func (m *Manager) RemoveUnknown(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, core.RuntimeTimeout)
	defer cancel()
	for uid := range m.unknownOwners() {
		if _, recorded := m.Pods.ByUID[uid]; recorded {
			err = errors.Join(err, m.Pods.StopInOrder(uid, nil, "its DaemonSet is lost", m.Now()))
		} else {
			err = errors.Join(err, m.removeStray(ctx, uid))
		}
	}
	return err
}

func (m *Manager) removeStray(ctx context.Context, uid types.UID) error {
	for _, c := range m.Strays[uid] {
		if err := m.Runtime.RemoveContainer(ctx, c.ID); err != nil {
			return err
		}
	}
	delete(m.Strays, uid)
	go removeLeftovers(m.Pods.Config, []string{string(uid)})
	return m.Runtime.TearDownPod(ctx, runtime.PodConfig{UID: string(uid)})
}
