package store

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/finding"
)

// kubeVIPVerbs are those of kube-vip's published role.
const kubeVIPVerbs = "list, get, watch, update, create"

// failingRequests returns what picket status reports about the requests of the host's pods.
func failingRequests(h *agenttest.FleetHost) string {
	return finding.Message(h.Agent().Refusals.Findings(func() []*corev1.Pod { return core.OwnPods(h.Loop.Env) })...)
}

// A door that has given up on the other doors is still no majority.
func TestReapedDoorsCountForLeases(t *testing.T) {
	agenttest.WithFleet(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		h := f.Hosts[0]
		for _, other := range f.Hosts[1:] {
			other.Kill()
		}
		time.Sleep(time.Minute)
		for _, other := range agenttest.NamesOf(f.Hosts[1:]) {
			if _, err := h.Loop.Fleet.Roster.Say(other, cluster.RosterReaped); err != nil {
				t.Fatal(err)
			}
		}
		if err := h.Do(func() error { h.Loop.Hosts.RefreshMembers(); return nil }); err != nil {
			t.Fatal(err)
		}
		if keeper, err := h.Loop.Leases.Keeper.Host(); err == nil {
			t.Errorf("%s is the keeper", keeper)
		}
	})
}

func leaseNamed(name string) *coordinationv1.Lease {
	return &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: name}}
}

func wantLeaseError(t *testing.T, err error, is func(error) bool, text string) {
	t.Helper()
	if !is(err) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestLeasesOfPods(t *testing.T) {
	agenttest.WithLeasePods(t, 1, `"*"`, func(t *testing.T, f *agenttest.Fleet) {
		ctx, plain := t.Context(), f.Hosts[1].PodClient().CoordinationV1()
		leases, onDoor := plain.Leases("default"), f.Hosts[0].PodClient().CoordinationV1().Leases("default")
		time.Sleep(30 * time.Second)

		created, err := leases.Create(ctx, leaseNamed("l"), metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		changes, err := leases.Watch(ctx, metav1.ListOptions{ResourceVersion: created.ResourceVersion})
		if err != nil {
			t.Fatal(err)
		}
		defer changes.Stop()
		if _, err := onDoor.Patch(ctx, "l", types.MergePatchType, []byte(`{"spec":{"holderIdentity":"door"}}`), metav1.PatchOptions{}); err != nil {
			t.Fatal(err)
		}
		_, err = leases.Update(ctx, created, metav1.UpdateOptions{})
		wantLeaseError(t, err, apierrors.IsConflict, "has been modified")
		if list, err := leases.List(ctx, metav1.ListOptions{}); err != nil || len(list.Items) != 1 || *list.Items[0].Spec.HolderIdentity != "door" {
			t.Errorf("list: %+v, %v", list, err)
		}
		if err := leases.Delete(ctx, "l", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		for _, want := range []watch.EventType{watch.Modified, watch.Deleted} {
			if got := <-changes.ResultChan(); got.Type != want {
				t.Errorf("watch: got %+v, want %s", got, want)
			}
		}

		if _, err := plain.Leases(corev1.NamespaceNodeLease).Get(ctx, "host-01", metav1.GetOptions{}); err != nil {
			t.Errorf("a Node's Lease: %v", err)
		}
		_, err = plain.Leases(corev1.NamespaceNodeLease).Update(ctx, leaseNamed("host-02"), metav1.UpdateOptions{})
		wantLeaseError(t, err, apierrors.IsForbidden, "read-only")
		wantLeaseError(t, leases.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}), apierrors.IsForbidden, "single Leases")
		large := leaseNamed("large")
		large.Annotations = map[string]string{"a": strings.Repeat("x", 3000)}
		_, err = leases.Create(ctx, large, metav1.CreateOptions{})
		wantLeaseError(t, err, apierrors.IsInvalid, "2048 bytes")
		for i := range 51 {
			if _, err = leases.Create(ctx, leaseNamed(fmt.Sprint("l", i)), metav1.CreateOptions{}); err != nil && i < 50 {
				t.Fatal(err)
			}
		}
		wantLeaseError(t, err, apierrors.IsForbidden, "at most 50 Leases")
		if _, err := onDoor.Create(ctx, leaseNamed("other"), metav1.CreateOptions{}); err != nil {
			t.Errorf("the pod of another host: %v", err)
		}

		f.Hosts[0].Kill()
		f.Within(time.Minute, "the door is missed", func() bool { _, err := f.Hosts[1].Loop.Leases.Keeper.Host(); return err != nil })
		_, err = leases.List(ctx, metav1.ListOptions{})
		wantLeaseError(t, err, apierrors.IsServiceUnavailable, "can reach only 0 of the fleet's 1 doors")
	})
}

// A new keeper accepts the update of an unknown Lease only from its holder.
func TestANewKeeperAcceptsOnlyRenewals(t *testing.T) {
	agenttest.WithClients(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		leases, lease := f.Client(f.Hosts[0], pki.Operator).CoordinationV1().Leases("default"), leaseNamed("l")
		lease.Spec = coordinationv1.LeaseSpec{HolderIdentity: new("me"), AcquireTime: new(metav1.NowMicro()), RenewTime: new(metav1.NowMicro())}
		_, err := leases.Update(t.Context(), lease, metav1.UpdateOptions{})
		wantLeaseError(t, err, apierrors.IsNotFound, "not found")
		lease.Spec.RenewTime = new(metav1.NowMicro())
		if _, err := leases.Update(t.Context(), lease, metav1.UpdateOptions{}); err != nil {
			t.Error(err)
		}
	})
}

// lineCounter counts the lines of a log.
type lineCounter struct {
	mu    sync.Mutex
	lines int
}

func (c *lineCounter) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lines += bytes.Count(p, []byte("\n"))
	return len(p), nil
}

func (c *lineCounter) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lines
}
