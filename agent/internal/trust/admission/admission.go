// Package admission is the door's side of joining with a token (package join). It checks the token and the host's name, and issues the
// host's certificate.
package admission

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/hosts"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/store/levels"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
)

// Manager admits hosts. Its exported methods run outside the loop, and are safe for concurrent use.
type Manager struct {
	env    *core.Env
	hosts  *hosts.Manager
	levels *levels.Manager
	claims claims
	limits *limits
}

// New returns a Manager.
func New(env *core.Env, hosts *hosts.Manager, levels *levels.Manager) *Manager {
	return &Manager{env: env, hosts: hosts, levels: levels, limits: newLimits()}
}

// applicant is a host that has presented a valid token.
type applicant struct {
	name  string
	key   ed25519.PublicKey
	grant join.Grant
}

// authenticate returns the Grant of a request's token.
func (m *Manager) authenticate(r join.Request) (join.Grant, error) {
	if o, ok := m.env.Cache.Get(objects.ResourceSecrets, join.SecretNamespace, join.SecretName(r.Token)); ok {
		if g, ok := grantIn(o.(*corev1.Secret)); ok && g.Matches(r.Proof) {
			if !time.Now().Before(g.Expires) {
				return join.Grant{}, join.Expired(g.ID, g.Expires)
			}
			return g, nil
		}
	}
	return join.Grant{}, join.Errorf(join.ReasonUnknown, "the join token is unknown or was deleted: create a new token with picket token create on a door")
}

func grantIn(s *corev1.Secret) (join.Grant, bool) {
	if !join.IsGrant(s) {
		return join.Grant{}, false
	}
	g, err := join.ReadGrant(s)
	return g, err == nil
}

// catchUp waits until this door knows of new and deleted tokens, and of the hosts that have joined elsewhere.
func (m *Manager) catchUp(ctx context.Context) error {
	m.env.WaitAfterStart(ctx, cluster.ContentsPresent)
	m.env.Fleet.CatchUp.Wait(ctx, cluster.UpToDate)
	return m.env.Do(ctx, func() error { m.env.Objects.Refresh(); return nil })
}

// readApplicant reads the name and the key of a request. The signature proves that the caller has the key.
func readApplicant(r join.Request) (applicant, error) {
	csr, err := x509.ParseCertificateRequest(r.CSR)
	if err != nil || csr.PublicKeyAlgorithm != x509.Ed25519 || csr.CheckSignature() != nil {
		return applicant{}, join.Errorf(join.ReasonInvalid, "csr must be a certificate request that is signed with its ed25519 key")
	}
	if err := join.CheckName(csr.Subject.CommonName); err != nil {
		return applicant{}, join.Errorf(join.ReasonInvalid, "%v", err)
	}
	return applicant{name: csr.Subject.CommonName, key: csr.PublicKey.(ed25519.PublicKey)}, nil
}

func checkClock(theirs time.Time) error {
	now := time.Now()
	if now.Sub(theirs).Abs() <= join.MaxClockSkew {
		return nil
	}
	return join.Errorf(join.ReasonClock, "the joining host's clock shows %s, but the door's clock shows %s: correct the clock that is wrong "+
		"(timedatectl set-ntp true)",
		theirs.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
}

// admit returns what a host needs, after it has reserved the name.
func (m *Manager) admit(ctx context.Context, a applicant) (*join.Response, error) {
	keys, err := pki.ReadGossipKeys(m.env.Fleet.Settings.Gossip.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("cannot read the door's gossip keys (cluster.gossipKeys): %w", err)
	}
	renewer, noRenewer := m.readRenewer()
	var doors []door
	var name nameState
	err = m.env.Do(ctx, func() error {
		doors = m.listDoors()
		name = m.readName(a.name, doors)
		switch err := m.checkFleet(); {
		case err != nil || a.grant.IsDoor():
			return err
		case noRenewer != nil:
			return noRenewer
		}
		return m.checkTrust(renewer.Fingerprint())
	})
	if err != nil {
		return nil, err
	}
	if err := name.check(a); err != nil {
		return nil, err
	}
	if err := m.reserve(ctx, claim{Name: a.name, Key: a.key, Replaces: name.issued()}, doors); err != nil {
		return nil, err
	}
	cert, err := m.certify(a, name, renewer)
	return &join.Response{CA: m.env.Fleet.Identity().AuthoritiesPEM(), Certificate: cert, Sealed: a.grant.Sealed, GossipKeys: keys.Text(), Seeds: seedsOf(doors, a.name)}, err
}

// certify returns the applicant's certificate (PEM): the one in a door's token, or a new one.
func (m *Manager) certify(a applicant, name nameState, renewer *pki.Renewer) (text []byte, err error) {
	text = a.grant.DoorCertificate
	if !a.grant.IsDoor() {
		admission, at := pki.Admission{Node: a.name, Key: a.key, Token: a.grant.ID, Ephemeral: a.grant.Ephemeral, Replaces: name.issued()}, time.Now()
		// A retry gets no newer certificate, which could undo a deletion that this door has missed, unless the host needs one.
		if name.isRetry(a) && at.Before(name.cert.NotAfter) && at.Sub(name.issued()) < admission.Validity()/2 {
			admission.Replaces, at = time.Time{}, pki.IssuedAt(name.cert)
		}
		text, err = renewer.Admit(admission, at)
		if err != nil {
			return nil, err
		}
	}
	cert, err := pki.Pair{Cert: text}.Leaf()
	if err == nil {
		_, err = cert.Verify(x509.VerifyOptions{Roots: m.env.Fleet.Identity().Authorities})
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("the fleet would reject the host's certificate (%w): check the door's clock; if the joining host is a door, create a new token", err)
	case m.env.Fleet.Roster.Refused(a.name, pki.Issued(cert)):
		return nil, fmt.Errorf("%s was deleted after its certificate was signed: try again; if the joining host is a door, create a new token", a.name)
	}
	return text, nil
}
