package joining

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/join"
)

// maxChecks bounds the hosts that ServeCheck checks at once.
const maxChecks = 32

// Membership describes the host. For a member it takes up to some seconds, because another host checks the connections.
func (h *Host) Membership(ctx context.Context) (join.Membership, error) {
	if !h.isMember() {
		t, err := h.Target(nil)
		return join.Membership{Host: t.Node, Network: t.Network, StateCreated: h.StateCreated}, err
	}
	id, name, err := h.identity()
	if err != nil {
		return join.Membership{}, err
	}
	return join.Membership{
		Host: id.Node(), Fleet: name, Door: id.Door(), NotReady: nodes.MessageOf(h.checkReady(ctx)), Network: h.Network(), StateCreated: h.StateCreated,
		PodRangeOverlap: h.PodRangeOverlap(),
	}, nil
}

// checkReady returns nil if this host is Ready, has the fleet's objects, and another host confirms that. That host is a door if one is alive.
func (h *Host) checkReady(ctx context.Context) error {
	f := h.Fleet
	select {
	case <-h.restart:
		return errors.New("picketd is restarting")
	default:
	}
	if h.Standalone {
		return errors.New("picketd does not use the fleet's certificates yet: run systemctl restart picketd")
	}
	if end, _ := f.Identity().Expiry(); time.Now().After(end) {
		return fmt.Errorf("the host's certificate expired at %s: check the clock, then run picket join with a valid token", end.UTC().Format(time.RFC3339))
	}
	if err := h.checkNode(f.Settings.Node); err != nil || f.IsAlone() {
		return err
	}
	if f.SelfIsDoor() && len(f.Roster.All()) > 1 && !slices.ContainsFunc(f.Doors().Reachable().Names(), h.isUsable) {
		return nil // the other hosts may need this door before they can answer
	}
	peer := h.choosePeer()
	if peer == "" {
		return errors.New(strings.Join(append([]string{"no other host has responded"}, f.Replication.JoinFailures()...), "; "))
	}
	if err := f.Replication.CheckLinks(ctx, peer); err != nil {
		return err
	}
	if err := f.Peers.AskCheck(ctx, peer); err != nil {
		return err
	}
	if !f.CatchUp.Has(cluster.InitialSync) {
		return errors.New("the host has not synced with its peers yet")
	}
	return nil
}

// choosePeer returns another host that is alive; "" if there is none.
func (h *Host) choosePeer() (peer string) {
	for _, m := range h.Fleet.Members().Members {
		if !m.Alive || !m.Listed || m.State != cluster.RosterMember || !h.isUsable(m.Node) {
			continue
		}
		peer = m.Node
		if h.Fleet.IsDoor(peer) {
			break
		}
	}
	return peer
}

// isUsable reports whether a host is another host whose certificate has not expired.
func (h *Host) isUsable(node string) bool {
	cert := h.Fleet.Roster.Certificate(node)
	return node != h.Fleet.Settings.Node && cert != nil && time.Now().Before(cert.NotAfter)
}

// checkNode returns nil if this host shows a Node as Ready.
func (h *Host) checkNode(name string) error {
	var conditions []corev1.NodeCondition
	if n := h.Node(name); n != nil {
		conditions = n.Status.Conditions
	}
	switch i := slices.IndexFunc(conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady }); {
	case i < 0:
		return fmt.Errorf("%s has not reported its status yet", name)
	case conditions[i].Status != corev1.ConditionTrue:
		return fmt.Errorf("%s: %s", conditions[i].Reason, conditions[i].Message)
	}
	return nil
}

// ServeCheck serves cluster.PathCheckCaller.
func (h *Host) ServeCheck(w http.ResponseWriter, r *http.Request) {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		http.Error(w, "only the agents of other hosts may use this endpoint", http.StatusForbidden)
		return
	}
	node, _, err := h.Fleet.Peer(r.TLS.VerifiedChains[0][0])
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	select {
	case h.checks <- struct{}{}:
		defer func() { <-h.checks }()
	default:
		http.Error(w, "too many hosts are joining at the same time", http.StatusTooManyRequests)
		return
	}
	if err = h.Fleet.Replication.CheckLinks(r.Context(), node); err == nil {
		err = h.checkNode(node)
	}
	_, _ = io.WriteString(w, nodes.MessageOf(err)) // the caller retries if this fails
}
