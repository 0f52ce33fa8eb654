package admission

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/spec/hostlabels"
)

// The newest certificate of a name wins and undoes a deletion, and restricted labels belong to the name. So whoever gets a certificate for
// a name replaces the host that has it. This file decides when a token may do that.

// lostAfter is how long a host must be unreachable before a token for reinstalling may replace it.
const lostAfter = time.Minute

// nameState is what the fleet knows about a name.
type nameState struct {
	known bool // it is in the roster
	state cluster.RosterState
	cert  *x509.Certificate // the newest; nil if the roster has none
	alive bool
	lost  bool

	ephemeral  bool   // its last host is or was ephemeral
	restricted bool   // its Node has restricted labels
	addressOf  string // the door whose certificate is valid for this name
	reservedBy string // the ID of a valid token for this name
}

// readName runs in the loop.
func (m *Manager) readName(name string, doors []door) nameState {
	roster, member := m.env.Fleet.Roster, m.hosts.Members[name]
	standing, known := roster.Standing(name)
	s := nameState{known: known, state: standing.State, cert: roster.Certificate(name), alive: member.Alive || name == m.env.Node.Name}
	s.ephemeral = s.isIn(pki.GroupEphemeral) || (s.cert == nil && standing.Temporary)
	s.lost = member.Listed && !s.alive && min(time.Since(member.Since), time.Since(m.env.StartedAt)) >= lostAfter
	if n := m.hosts.Nodes[name]; n != nil && n.Written != nil {
		for label := range n.Written.Labels {
			s.restricted = s.restricted || strings.HasPrefix(label, hostlabels.RestrictedPrefix)
		}
	}
	for _, d := range doors {
		if cert := roster.Certificate(d.Node); d.Node != name && cert != nil && cert.VerifyHostname(name) == nil {
			s.addressOf = d.Node
		}
	}
	for _, o := range m.env.Cache.List(objects.ResourceSecrets, join.SecretNamespace, labels.Everything(), fields.Everything()) {
		if g, ok := grantIn(o.(*corev1.Secret)); ok && g.Host == name && time.Now().Before(g.Expires) && !s.hasUsed(g) {
			s.reservedBy = g.ID
		}
	}
	return s
}

// issued returns when the name's newest certificate was issued; zero if there is none.
func (s nameState) issued() time.Time {
	if s.cert == nil {
		return time.Time{}
	}
	return pki.Issued(s.cert)
}

func (s nameState) isIn(group string) bool {
	return s.cert != nil && slices.Contains(s.cert.Subject.Organization, group)
}

// isRetry reports whether the applicant is the host that has the name.
func (s nameState) isRetry(a applicant) bool {
	return s.cert != nil && s.state != cluster.RosterDeleted && a.key.Equal(s.cert.PublicKey)
}

// hasUsed reports whether a token for this name is spent: a host has joined with it, or has got another certificate since.
func (s nameState) hasUsed(g join.Grant) bool {
	switch {
	case s.cert == nil:
		return false
	case g.IsDoor():
		cert, err := pki.Pair{Cert: g.DoorCertificate}.Leaf()
		return err != nil || !cert.NotBefore.After(s.issued())
	}
	return pki.TokenOf(s.cert) == g.ID || pki.IssuedAt(s.cert).After(g.Created)
}

// check returns an error unless the applicant may have the name.
func (s nameState) check(a applicant) error {
	if a.grant.Host != "" && a.grant.Host != a.name {
		return join.Errorf(join.ReasonInvalid, "the token is for host %s, not for %s", a.grant.Host, a.name)
	}
	if why := s.refusal(a); why != "" {
		return join.Errorf(join.ReasonNameTaken, "the name %s is taken: %s", a.name, strings.ReplaceAll(why, "NAME", a.name))
	}
	return nil
}

const (
	fixRename = "change this host's hostname or node.name"
	fixNamed  = fixRename + ", or reuse the name with a token from picket token create --host NAME"
	fixSpent  = "the token is single-use, and NAME has already received a certificate; create a new token"
)

// refusal returns why the applicant may not have the name, with the fix; "" if it may.
func (s nameState) refusal(a applicant) string {
	deleted := s.known && s.state == cluster.RosterDeleted
	switch g := a.grant; {
	case g.IsDoor() && s.hasUsed(g):
		return fixSpent
	case g.IsDoor(): // the holder of ca.key has decided
		return ""
	case s.isIn(pki.GroupDoors) && !deleted:
		return "it belongs to a door; " + fixRename + ", or replace the door with a token from picket token create --door NAME"
	case s.addressOf != "":
		return fmt.Sprintf("it is an address of the door %s; %s", s.addressOf, fixRename)
	case g.Ephemeral && s.known && !s.ephemeral: // forgetting the ephemeral host would make the old certificate valid again
		return "it belongs or belonged to a permanent host; " + fixRename + ", or use a token without --ephemeral"
	case s.isRetry(a):
		return ""
	case g.Host != "":
		return s.refusalOfNamed(g)
	}
	return s.refusalOfShared(a.grant)
}

func (s nameState) refusalOfNamed(g join.Grant) string {
	switch {
	case s.hasUsed(g):
		return fixSpent
	case s.alive && s.state < cluster.RosterLeft:
		return "a host with that name is running; " + fixRename + ". Only if this host replaces it, shut it down, or remove it with picket delete node NAME"
	}
	return ""
}

func (s nameState) refusalOfShared(g join.Grant) string {
	left := s.state == cluster.RosterLeft
	switch {
	case s.reservedBy != "":
		return fmt.Sprintf("it is reserved for token %s; use that token, or %s", s.reservedBy, fixRename)
	case s.known && s.state == cluster.RosterDeleted:
		return "a host with that name was deleted; " + fixNamed
	case s.restricted:
		return "its Node has labels with the prefix " + hostlabels.RestrictedPrefix + "; " + fixNamed
	case !s.known, s.cert != nil && ((g.Ephemeral && left) || (g.Reinstall && (left || s.lost))):
		return ""
	case g.Reinstall:
		return "a host with that name was reachable within the last minute; try again later, or " + fixRename
	}
	return "the fleet already has a host with that name; " + fixNamed
}
