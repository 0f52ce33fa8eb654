package daemonset

import (
	"math/rand/v2"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// A receiver with the same statuses derives the reason that the waiting host would have sent.
func TestAddBlockersRestoresTheReason(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	changes := []func(*PeerStatus){
		done, done, done, unavailable, lost, func(*PeerStatus) {},
		func(w *PeerStatus) { *w = PeerStatus{} },
		tells(func(s *Status) { s.Updating = true }),
		tells(func(s *Status) { s.Aside = true }),
		tells(func(s *Status) { s.View = Digest{1} }),
	}
	others := []string{"a", "b-has-a-name-that-is-too-long-for-a-status", "c", "x", "y"}
	derived := map[Code]bool{}
	for range 2000 {
		budget := intstr.FromInt32(1 + random.Int32N(2))
		u := newUpdater(t, makeDS(func(ds *appsv1.DaemonSet) { ds.Spec.UpdateStrategy = rolling(budget, intstr.FromInt32(0)) }), others...)
		for _, node := range others {
			u.hear(node, changes[random.IntN(len(changes))])
		}
		want := u.plan().Status
		got := []Status{want.WithoutBlockers()}
		derived[want.Code] = got[0].Code == CodeAwaitingTurn
		u.view.Peers = map[string]Peer{want.Node: PeerStatus{Status: got[0], Told: true}.Peer(revB)}
		for node, w := range u.view.Others {
			u.view.Peers[node] = w.Peer(revB)
		}
		var own Status
		if w := u.view.Others["y"]; w.Told && !w.Failed { // y is the receiver
			own = w.Status
			delete(u.view.Peers, "y")
		}
		u.view.AddBlockers(got, own, t0)
		if got[0].Code != want.Code || got[0].Detail != want.Detail {
			t.Fatalf("got %v %q, want %v %q\n%+v", got[0].Code, got[0].Detail, want.Code, want.Detail, u.view.Peers)
		}
	}
	for _, code := range derivedCodes {
		if !derived[code] {
			t.Errorf("no case has derived %v", code)
		}
	}
}

func TestAddBlockersIgnoresTheProblemsOfTheReceiver(t *testing.T) {
	u := newUpdater(t, makeDS(), "a", "b", "receiver")
	u.hear("a", done)
	u.hear("a", func(w *PeerStatus) { w.Failed = true })
	u.view.Peers = map[string]Peer{"a": u.view.Others["a"].Peer(revB), "b": u.view.Others["b"].Peer(revB)}
	got := []Status{{Node: "host-01", Code: CodeAwaitingTurn}}
	u.view.AddBlockers(got, Status{Node: "receiver", Unheard: true}, t0)
	if got[0].Code != CodeBefore || got[0].Detail != "b" {
		t.Errorf("got %v %q, want Before b", got[0].Code, got[0].Detail)
	}
}

func TestAPausedUpdateAcknowledgesIfUnreachableHostsCount(t *testing.T) {
	for policy, unused := range map[string]bool{"Exclude": true, "Count": false} {
		u := newUpdater(t, makeDS(), "a")
		u.view.DaemonSet.Annotations = map[string]string{AnnotationPaused: "true", AnnotationUnreachable: policy}
		if got := u.plan().AckUnused; got != unused {
			t.Errorf("%s: AckUnused is %t", policy, got)
		}
	}
}
