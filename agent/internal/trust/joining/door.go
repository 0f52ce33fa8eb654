package joining

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/hostfiles"
)

// becomeDoor installs the files of a door of an existing fleet, without any other host.
func (h *Host) becomeDoor(ctx context.Context, k kit, newAuthority bool) (join.Membership, error) {
	if !h.isMember() {
		m, err := h.found(join.Founder(k))
		// The fleet has objects, which this host must report as missing until it has them.
		if err == nil {
			if err := (hostfiles.Mark{Created: time.Now().Add(-time.Second)}).Write(h.PKI); err != nil {
				h.Log.Warn("cannot record that this door must get the fleet's objects", "error", err)
			}
		}
		return m, err
	}
	id, name, err := h.identity()
	if err != nil {
		return join.Membership{}, err
	}
	next, err := h.verify(k, id.Node())
	if err != nil {
		return join.Membership{}, err
	}
	m := join.Membership{Host: id.Node(), Fleet: name, Door: next.Door()}
	if !slices.ContainsFunc(next.Pins(), func(pin pki.Pin) bool { return slices.Contains(id.Pins(), pin) }) {
		if err := checkNewAuthority(name, fleet.CertifiedFleet(next), newAuthority); err != nil {
			return m, err
		}
	} else if id.Given().Equal(next.Given()) {
		return m, nil
	}
	m.Changed = true
	return m, h.replaceIdentity(ctx, k, id, next)
}

// checkNewAuthority returns an error unless a member of the fleet name may change to the authority of the fleet other.
func checkNewAuthority(name, other string, allowed bool) error {
	const move = "To move the host, run picket reset, and join again"
	switch {
	case name != other:
		return fmt.Errorf("this host is in the fleet %s, but the token is for a fleet %s with a different CA. %s", name, other, move)
	case !allowed:
		return fmt.Errorf("this host is in the fleet %s, but the token is for a fleet %[1]s with a different CA. If picket init --recover has "+
			"created that CA, add --recover. %s", name, move)
	}
	return nil
}

// replaceIdentity replaces the files of a member.
func (h *Host) replaceIdentity(ctx context.Context, k kit, id, next *pki.Identity) error {
	if pki.Issued(next.Certificate.Leaf).Before(pki.Issued(id.Certificate.Leaf)) {
		return errors.New("the new certificate is older than this host's, so the fleet would reject it: check the clocks, and create another token")
	}
	if err := h.ExpectAuthorities(ctx, next.AuthorityCertificates()); err != nil {
		return err
	}
	return h.replace(k)
}
