package store

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/store/leases"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func TestLeases(t *testing.T) {
	agenttest.WithClients(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		time.Sleep(time.Minute)
		ctx := t.Context()
		two, three := f.Client(f.Hosts[1], pki.Operator).CoordinationV1().Leases("default"), f.Client(f.Hosts[2], pki.Operator).CoordinationV1().Leases("default")
		ana, ben := "ana", "ben"
		made, err := two.Create(ctx, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "l"}, Spec: coordinationv1.LeaseSpec{HolderIdentity: &ana}}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := three.Create(ctx, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "l"}}, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
			t.Errorf("a second Lease of that name, through another host: %v", err)
		}
		watch, err := three.Watch(ctx, metav1.ListOptions{ResourceVersion: made.ResourceVersion})
		if err != nil {
			t.Fatal(err)
		}
		defer watch.Stop()
		later := made.DeepCopy()
		later.Spec.HolderIdentity = &ben
		if _, err = three.Update(ctx, later, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		e := <-watch.ResultChan()
		if lease, ok := e.Object.(*coordinationv1.Lease); !ok || *lease.Spec.HolderIdentity != ben {
			t.Errorf("the watch shows %+v", e)
		}
		if _, err := two.Update(ctx, made, metav1.UpdateOptions{}); !apierrors.IsConflict(err) {
			t.Errorf("an update of what another one has changed: %v", err)
		}
		if list, err := two.List(ctx, metav1.ListOptions{}); err != nil || len(list.Items) != 1 || *list.Items[0].Spec.HolderIdentity != ben {
			t.Errorf("%+v, %v", list, err)
		}
		if err := two.Delete(ctx, "l", metav1.DeleteOptions{}); err != nil {
			t.Error(err)
		}
		if _, err := three.Get(ctx, "l", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			t.Errorf("after its deletion: %v", err)
		}
		if _, err := two.Update(ctx, made, metav1.UpdateOptions{}); !apierrors.IsNotFound(err) {
			t.Errorf("an update of a Lease that was deleted: %v", err)
		}
		hosts, err := f.Client(f.Hosts[1], pki.Viewer).CoordinationV1().Leases(corev1.NamespaceNodeLease).List(ctx, metav1.ListOptions{})
		if err != nil || len(hosts.Items) != 3 || *hosts.Items[2].Spec.HolderIdentity != "host-03" {
			t.Errorf("of hosts: %+v, %v", hosts, err)
		}
		f.Hosts[2].Kill()
		f.Within(time.Minute, "host-03 is missed", func() bool { return f.Hosts[0].NodeReady("host-03") == corev1.ConditionUnknown })
		if _, err := two.Create(ctx, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "m"}}, metav1.CreateOptions{}); err != nil {
			t.Errorf("a new Lease after another door has failed: %v", err)
		}
		f.Hosts[2].Boot()
		f.Within(time.Minute, "host-03 is back", f.AllReady)
		f.Net.Partition([]string{"host-01"}, []string{"host-02", "host-03"})
		time.Sleep(leases.QuorumTTL) // too short to notice it
		one := f.Client(f.Hosts[0], pki.Operator).CoordinationV1().Leases("default")
		_, err = one.Create(ctx, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "l"}}, metav1.CreateOptions{})
		if !apierrors.IsServiceUnavailable(err) || !strings.Contains(err.Error(), "1 of 3 doors respond to host-01") {
			t.Errorf("through a keeper that was just cut off: %v", err)
		}
		f.Net.Heal()
		time.Sleep(time.Minute)
		f.Net.Partition([]string{"host-02"}, []string{"host-01", "host-03"})
		time.Sleep(time.Minute)
		if _, err := two.Get(ctx, "l", metav1.GetOptions{}); !apierrors.IsServiceUnavailable(err) || !strings.Contains(err.Error(), "can reach only 1 of the fleet's 3 doors") {
			t.Errorf("cut off: %v", err)
		}
		f.Net.Heal() // so that connections end
	})
}

// A keeper whose process stood still for long does not know what others decided meanwhile: it forgets the Leases before it answers.
func TestKeeperStoodStill(t *testing.T) {
	agenttest.WithClients(t, 1, func(t *testing.T, f *agenttest.Fleet) {
		time.Sleep(time.Minute)
		h, ctx, me := f.Hosts[0], t.Context(), "me"
		client := f.Client(h, pki.Operator).CoordinationV1().Leases("default")
		lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "l"}, Spec: coordinationv1.LeaseSpec{HolderIdentity: &me}}
		if _, err := client.Create(ctx, lease, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if _, err := client.Get(ctx, "l", metav1.GetOptions{}); err != nil {
			t.Errorf("while nothing happens: %v", err)
		}
		if err := h.Do(func() error {
			time.Sleep(40 * time.Second)
			if _, err := client.Get(ctx, "l", metav1.GetOptions{}); !apierrors.IsServiceUnavailable(err) {
				t.Errorf("before the loop turns again: %v", err)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if _, err := client.Get(ctx, "l", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			t.Errorf("afterwards: %v", err)
		}
		if _, err := client.Create(ctx, lease, metav1.CreateOptions{}); !apierrors.IsServiceUnavailable(err) {
			t.Errorf("a new one at once: %v", err)
		}
		time.Sleep(leases.DefaultLease + leases.DetectionSkew)
		if _, err := client.Create(ctx, lease, metav1.CreateOptions{}); err != nil {
			t.Errorf("a new one later: %v", err)
		}
	})
}

// The Lease of a reachable host is always current. That of an unreachable host expires.
func TestNodeLeases(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithClients(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		client := f.Client(f.Hosts[0], pki.Viewer)
		node, err := client.CoreV1().Nodes().Get(t.Context(), "host-02", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		isExpired := func() bool {
			lease, err := client.CoordinationV1().Leases(corev1.NamespaceNodeLease).Get(t.Context(), node.Name, metav1.GetOptions{})
			if err != nil {
				t.Fatal(err)
			}
			if want := []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}}; !slices.Equal(lease.OwnerReferences, want) {
				t.Fatalf("the owners are %v, want %v", lease.OwnerReferences, want)
			}
			return time.Since(lease.Spec.RenewTime.Time) > time.Duration(*lease.Spec.LeaseDurationSeconds)*time.Second
		}
		f.Hosts[0].After(2 * time.Minute)
		if isExpired() {
			t.Error("the Lease of a reachable host has expired")
		}
		f.Hosts[1].Kill()
		f.Within(2*time.Minute, "the Lease of an unreachable host expires", isExpired)
	})
}
