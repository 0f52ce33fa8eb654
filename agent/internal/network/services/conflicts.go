package services

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/network/ipam"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/text/shortlist"
)

const (
	// settleTime is how long a conflict must last before a door resolves it. The deletion of one of the Services may still be on its way.
	settleTime = 3 * time.Second
	// maxProblems bounds the message of condition.ServiceConflict.
	maxProblems = 3
)

// ranks orders the Services that have the same address by its origin: the lowest rank keeps it. A requested address has rank 0. An
// address from a conflict has the highest, because the door may have chosen it before it received the Service that already had it.
var ranks = map[string]int{manifest.OriginAssigned: 1, manifest.OriginReassigned: 2, manifest.OriginDisplaced: 2}

// resolveConflicts gives an address to the Services that must give way, and to those that are pending. Every door does so, and usually
// writes the same version. It returns the problems that need a user.
func (m *Manager) resolveConflicts(all []*corev1.Service, now time.Time) string {
	var problems []string
	for _, s := range all {
		if own := m.Node.Address(); slices.Contains(manifest.ClusterIPs(s), own) {
			problems = append(problems, fmt.Sprintf("Service %s/%s has this host's address %s: delete the Service and create it again", s.Namespace, s.Name, own))
		}
	}
	if m.CheckWritable(core.AnyKey) != nil {
		all = nil
	}
	conflicts, pending := ipam.Conflicts(claimsOf(all)), slices.DeleteFunc(slices.Clone(all), func(s *corev1.Service) bool { return !isPending(s) })
	if len(conflicts)+len(pending) == 0 {
		m.conflictSince = time.Time{}
	} else if m.conflictSince.IsZero() {
		m.conflictSince = now
	}
	problems = append(problems, lastingProblems(all)...)
	if !m.conflictSince.IsZero() && now.Sub(m.conflictSince) >= settleTime && m.Fleet.CatchUp.Has(cluster.UpToDate, cluster.InitialSync) {
		p := m.newPool(nil)
		report := func(err error, subject string) {
			if err != nil && !errors.Is(err, cluster.ErrUnseen) { // else the loop is about to read another door's change
				problems = append(problems, subject+": "+err.Error())
			}
		}
		for _, c := range conflicts {
			report(m.reassign(p, c), fmt.Sprintf("the Services %s and %s both have %s", c.Loser.Holder, c.Winner.Holder, c.Loser.Block.Addr()))
		}
		for _, s := range pending {
			report(m.assignPending(p, s), "Service "+s.Namespace+"/"+s.Name+" has no address")
		}
	}
	return shortlist.Semicolons.Join(problems, maxProblems)
}

func claimsOf(all []*corev1.Service) (claims []ipam.Claim) {
	for _, s := range all {
		if manifest.RefOf(s) == apiService {
			continue // it differs between doors
		}
		for _, address := range addressesOf(s) {
			claims = append(claims, ipam.Claim{
				Holder: s.Namespace + "/" + s.Name, Block: ipam.Single(address),
				Moves: ranks[s.Annotations[manifest.AnnotationClusterIPOrigin]], Since: s.CreationTimestamp.Time,
			})
		}
	}
	return claims
}

// lastingProblems describes the requests for an address or node port that another Service has too.
func lastingProblems(all []*corev1.Service) (problems []string) {
	holders := map[nodePort]string{}
	for _, s := range all {
		name := s.Namespace + "/" + s.Name
		if s.Annotations[manifest.AnnotationClusterIPOrigin] == manifest.OriginDisplaced {
			problems = append(problems, fmt.Sprintf("Service %s has %s, because another Service also requested %s: change or remove its clusterIP, and apply it again",
				name, strings.Join(manifest.ClusterIPs(s), " and "), s.Annotations[manifest.AnnotationPreviousClusterIP]))
		}
		for _, port := range nodePortsOf(s) {
			if other, taken := holders[port]; taken {
				problems = append(problems, fmt.Sprintf("the Services %s and %s both have the node port %d: change one of them", other, name, port.number))
			}
			holders[port] = name
		}
	}
	return problems
}

// reassign replaces the address that the loser of a conflict must give up.
func (m *Manager) reassign(p *pool, c ipam.Conflict) error {
	namespace, name, _ := strings.Cut(c.Loser.Holder, "/")
	cached, _ := m.Cache.Get(objects.ResourceServices, namespace, name)
	s, lost := cached.(*corev1.Service).DeepCopy(), c.Loser.Block.Addr()
	replacement, err := p.take(s, manifest.FamilyOf(lost))
	if err != nil {
		return err
	}
	s.Spec.ClusterIPs = manifest.ClusterIPs(s)
	for i, text := range s.Spec.ClusterIPs {
		if address, _ := netip.ParseAddr(text); address == lost {
			s.Spec.ClusterIPs[i] = replacement.String()
		}
	}
	s.Spec.ClusterIP = s.Spec.ClusterIPs[0]
	origin := manifest.OriginDisplaced
	if slices.Contains([]string{manifest.OriginAssigned, manifest.OriginReassigned}, s.Annotations[manifest.AnnotationClusterIPOrigin]) {
		origin = manifest.OriginReassigned
	}
	manifest.SetOrigin(s, origin, lost.String())
	if err := m.store(s); err != nil {
		return err
	}
	m.Log.Warn("a Service got another address after a conflict", "service", c.Loser.Holder, "previous", lost, "address", replacement, "other", c.Winner.Holder)
	m.Events.Record(events.ReferenceTo("v1", manifest.KindService, s), corev1.EventTypeWarning, reasons.ClusterIPChanged, fmt.Sprintf(
		"The address changed from %s to %s, because Service %s also had it. Restart the pods that use the previous address", lost, replacement, c.Winner.Holder))
	return nil
}

// ChooseAssignment returns the version to keep of a Service that two doors created from the same manifest, with different addresses. It
// returns nil if the objects differ in another way.
func ChooseAssignment(winner, loser manifest.Object) manifest.Object {
	a, isService := winner.(*corev1.Service)
	b, both := loser.(*corev1.Service)
	if !isService || !both {
		return nil
	}
	if x, y := withoutAssignment(a), withoutAssignment(b); manifest.Hash(x) != manifest.Hash(y) || manifest.WrittenHash(x) != manifest.WrittenHash(y) {
		return nil
	}
	if len(manifest.ClusterIPs(b)) > len(manifest.ClusterIPs(a)) { // the winner's door had not received a ServiceCIDR
		return b
	}
	return a
}

func withoutAssignment(s *corev1.Service) *corev1.Service {
	s = s.DeepCopy()
	switch s.Annotations[manifest.AnnotationClusterIPOrigin] {
	case manifest.OriginAssigned, manifest.OriginReassigned:
		s.Spec.ClusterIP = ""
	case manifest.OriginDisplaced:
		s.Spec.ClusterIP = s.Annotations[manifest.AnnotationPreviousClusterIP]
	}
	s.Spec.ClusterIPs, s.Spec.IPFamilies, s.Spec.IPFamilyPolicy = nil, nil, nil
	manifest.SetOrigin(s, "", "")
	return s
}

// WasReassigned reports whether doors have chosen the value of a Service's field. If they chose different values, no
// user's write is lost.
func WasReassigned(obj manifest.Object, field string) bool {
	_, isService := obj.(*corev1.Service)
	return isService && obj.GetAnnotations()[manifest.AnnotationClusterIPOrigin] != "" &&
		(strings.HasPrefix(field, ".spec.clusterIP") || strings.HasSuffix(field, manifest.AnnotationPreviousClusterIP))
}
