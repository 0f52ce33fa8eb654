package agent

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
)

// Revoke withdraws certificates of a user, for the API (api.Revocations).
func (b *backend) Revoke(ctx context.Context, asked api.Revocation) (done string, err error) {
	r := pki.Revocation(asked)
	b.loop.waitForSync(ctx)
	err = b.loop.do(ctx, func() (err error) {
		b.loop.Refresh()
		r, err = b.loop.revokeUser(r)
		return err
	})
	if err != nil {
		return "", err
	}
	if r.Serial != "" {
		return fmt.Sprintf("the certificate %s is revoked", r.Serial), nil
	}
	if wait := time.Until(r.Time.Add(time.Second)); wait <= time.Second { // not if the clock of an earlier revocation's door was ahead
		select { // a certificate that is issued from now on has a later time, in seconds
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
	return fmt.Sprintf("all certificates that %s has had so far are revoked; a new one is accepted if the clock of the machine that makes it is past %s",
		r.User, r.Time.Format(time.RFC3339)), nil
}

// revokeUser applies a revocation, even if it cannot be saved, and returns the one that is in force: an earlier one may have a later time.
func (l *loop) revokeUser(r pki.Revocation) (pki.Revocation, error) {
	if err := l.checkRevocable(r); err != nil {
		return r, err
	}
	r.Time = l.now().UTC().Truncate(time.Second)
	w, err := objects.NewRevocation(r)
	if err != nil {
		return r, err
	}
	if old, ok := l.store.Get(w.Key); ok && old.Version.Compare(*w.Version) >= 0 {
		return objects.ReadRevocation(old) // of this second, or the clock of the door that wrote it was ahead: it withdraws as much
	}
	if err := l.commit([]cluster.Write{w}); err != nil {
		return r, asStatus(err)
	}
	return r, nil
}

func (l *loop) checkRevocable(r pki.Revocation) error {
	if err := l.checkWritable(anyKey); err != nil {
		return apierrors.NewForbidden(nodes.Resource, "", err)
	}
	_, host := l.fleet.roster.Standing(r.User)
	if r.Serial != "" {
		r.User = l.fleet.roster.HostOf(r.Serial)
		host = r.User != ""
	}
	if host {
		return apierrors.NewBadRequest(fmt.Sprintf("%s is a host: picket delete node %[1]s withdraws its certificate", r.User))
	}
	s := l.levelStatus()
	switch {
	case s.Level >= fleetlevel.Guarded:
		return nil
	case s.Next >= fleetlevel.Guarded:
		return apierrors.NewConflict(nodes.Resource, l.node.Name, fmt.Errorf(
			"nothing is revoked: the fleet is at level %d of formats, and revocations need level %d, which all hosts know: use picket raise first", s.Level, fleetlevel.Guarded))
	}
	return apierrors.NewConflict(nodes.Resource, l.node.Name, fmt.Errorf(
		"nothing is revoked: hosts with an earlier picketd would accept the certificate, and %s: install a newer picketd there, or take the hosts out with picket delete node; then use picket raise", describeHeldBack(s)))
}

// Revocations returns all revocations, for the API (api.Revocations).
func (b *backend) Revocations() ([]api.Revocation, error) {
	list := []api.Revocation{}
	for _, o := range b.loop.store.All() {
		if !objects.IsRevocation(o.Key) {
			continue
		}
		r, err := objects.ReadRevocation(o)
		if err != nil {
			return nil, fmt.Errorf("cannot read %s: %w", o.Key, err)
		}
		list = append(list, api.Revocation(r))
	}
	slices.SortFunc(list, func(a, b api.Revocation) int {
		return cmp.Or(cmp.Compare(a.User, b.User), cmp.Compare(a.Serial, b.Serial))
	})
	return list, nil
}
