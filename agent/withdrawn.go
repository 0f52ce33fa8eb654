package agent

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
)

// Certificates can be withdrawn before they expire: a host's by a newer one or by its deletion, a user's by a revocation.

const (
	// expiredFor is how long objects stay valid after their signer's certificate has expired: clocks differ.
	expiredFor = 24 * time.Hour
	// resignBefore is how long before that certificate ends doors begin to sign its objects anew.
	resignBefore = 7 * 24 * time.Hour
	// clocksDiffer is how far the clocks of a door and of the machine with the authority may differ unnoticed.
	clocksDiffer = time.Hour
)

// withdrawsAccess reports whether an object takes effect even if it cannot be saved: a revocation, and the removal of a deleted host's
// labels, which decide about its Secrets.
func withdrawsAccess(o cluster.Object) bool {
	if !o.Deleted {
		return objects.IsRevocation(o.Key)
	}
	ref, err := objects.RefOf(o.Key)
	return err == nil && ref.Kind == manifest.KindNode
}

// isProtected reports whether the fleet refuses what was signed with a withdrawn certificate.
func (f *fleet) isProtected() bool { return f.level.Load() >= fleetlevel.Guarded }

// refuseSigner returns why objects that a host has signed with a certificate are refused, for cluster.Seal. All hosts must agree about
// that, so it depends on the fleet level.
func (f *fleet) refuseSigner(by cluster.Signer) error {
	switch {
	case !f.isProtected():
		return nil
	case f.roster.Replaced(by.Node, time.Unix(by.Issued, 0)):
		return fmt.Errorf("%s, which signed it, has a newer certificate since", by.Node)
	case time.Since(time.Unix(by.Expires, 0)) > expiredFor:
		return fmt.Errorf("the certificate of %s, which signed it, has expired", by.Node)
	}
	return nil
}

// refuseNotices returns why the notices of a door about other hosts are refused, for cluster.Roster.
func (f *fleet) refuseNotices(by cluster.Signer) error {
	if f.isProtected() && f.roster.Refused(by.Node, time.Unix(by.Issued, 0)) {
		return fmt.Errorf("%s was deleted", by.Node)
	}
	return f.refuseSigner(by)
}

// refuseCaller returns why the certificate of a caller is not accepted, for api.Options.Refuse.
func (f *fleet) refuseCaller(ctx context.Context, chain []*x509.Certificate, open bool) error {
	if _, caughtUp := f.replication.Current(); caughtUp != nil && !open {
		select {
		case <-caughtUp:
		case <-ctx.Done():
		}
	}
	cert := chain[0]
	switch host := slices.Contains(cert.Subject.Organization, pki.GroupHosts); {
	case host && open:
		return f.peers.CheckOpen(cert)
	case host:
		_, err := f.peers.Caller(cert)
		return err
	}
	return f.refuseUser(cert, chain[len(chain)-1])
}

func (f *fleet) refuseUser(cert, authority *x509.Certificate) error {
	const helps = "ask for a new kubeconfig (picket pki user)"
	name := cert.Subject.CommonName
	if time.Now().After(cert.NotAfter) {
		return fmt.Errorf("the certificate of %s expired on %s: %s", name, cert.NotAfter.UTC().Format(time.DateOnly), helps)
	}
	if id := f.identity(); !slices.ContainsFunc(id.AuthorityCertificates(), func(ca []byte) bool { return bytes.Equal(ca, authority.Raw) }) {
		if _, err := cert.Verify(x509.VerifyOptions{Roots: id.Authorities, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
			return fmt.Errorf("the certificate of %s is of an authority that this host no longer trusts: %s", name, helps)
		}
	}
	for _, key := range []string{objects.RevocationOfUser(name), objects.RevocationOfSerial(pki.Serial(cert))} {
		if o, ok := f.store.Get(key); ok {
			if r, err := objects.ReadRevocation(o); err != nil || r.Covers(cert) {
				return fmt.Errorf("the certificate of %s was revoked on %s: %s%s", name, cmp.Or(r.Time, o.Time).UTC().Format(time.DateOnly), helps, suspectClock(r, cert))
			}
		}
	}
	return nil
}

// suspectClock returns what to add for a user whose certificate was made so shortly before the revocation that it may be the new one.
func suspectClock(r pki.Revocation, cert *x509.Certificate) string {
	made := pki.Made(cert)
	if r.Serial != "" || r.Time.Sub(made) > clocksDiffer {
		return ""
	}
	return fmt.Sprintf("; if this is the new one, the clock of the machine that made it is behind: it was made at %s, and only those made after %s are accepted",
		made.UTC().Format(time.RFC3339), r.Time.UTC().Format(time.RFC3339))
}

// watchIdentity lets this host sign its objects anew when its certificate has changed, before others refuse the old signatures.
func (l *loop) watchIdentity(now time.Time) {
	if id := l.fleet.identity(); id != l.signedAs && l.fleet.isProtected() {
		l.signedAs, l.nextOwnResign = id, now
	}
}

// resignOwn signs anew what this host has signed with an earlier certificate.
func (l *loop) resignOwn() {
	l.nextOwnResign = time.Time{}
	var keys []string
	for _, o := range l.store.All() {
		if o.Origin == l.node.Name && !bytes.Equal(o.Credential, l.signedAs.Certificate.Leaf.Raw) {
			keys = append(keys, o.Key)
		}
	}
	if !l.resignObjects(keys) {
		l.nextOwnResign = l.now().Add(tick)
	}
}

// resignObjects signs objects again with this host's certificate. It returns false if it must be tried again soon: a host that was away must
// not write old versions.
func (l *loop) resignObjects(keys []string) bool {
	stages := l.resignStages(keys)
	keys = slices.DeleteFunc(keys, func(key string) bool {
		_, _, excluded := objects.Excludes(key) // a new version would change its content; doors exclude the host again if needed
		_, staged := objects.StagedBy(key)      // see resignStages
		o, _ := l.store.Get(key)
		return excluded || staged || o.Withheld || l.checkWritable(key) != nil
	})
	if len(keys)+len(stages) == 0 || l.removedReason != "" {
		return true
	}
	if !l.fleet.isCurrent() {
		return false
	}
	if err := l.commit(stages); err != nil {
		l.reportFailure("NotAdopted", fmt.Errorf("the stages of updates in waves cannot be signed anew: %w", err))
	}
	if len(keys) == 0 {
		return true
	}
	stored, err := l.store.ResignAll(keys, objects.SameGeneration)
	if err != nil {
		l.reportFailure("NotAdopted", fmt.Errorf("objects whose signatures are refused, such as %s, cannot be signed anew: %w", keys[0], err))
	}
	l.objects.ApplyAll(stored)
	l.fleet.send(stored)
	return true
}

// keysToResign returns the keys of the objects that a door must sign anew: others refuse them, or soon will because their signer's
// certificate ends. For the latter there is time: it is enough if one door does so within some minutes.
func (l *loop) keysToResign() []string {
	by, err := cluster.Certificates(l.fleet.identity).Self()
	if err != nil || l.fleet.refuseSigner(by) != nil {
		return nil // this host's signature is no better
	}
	keys := l.store.Orphans()
	if end := l.now().Add(resignBefore); l.fleet.isProtected() && by.Expires > end.Unix() && rand.N(l.liveDoors()) == 0 {
		keys = append(keys, l.store.EndingBefore(end)...)
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// liveDoors returns how many doors may do the same work now, this host included.
func (l *loop) liveDoors() int {
	count := 1
	for name, n := range l.nodes {
		if n.Door && n != l.node && l.members[name].Alive {
			count++
		}
	}
	return count
}

// isCurrent reports whether this host has what the others have. It does not wait.
func (f *fleet) isCurrent() bool {
	if f.replication == nil {
		return true
	}
	return f.replication.IsCurrent() && f.isSynced()
}

// resignDelay returns how long a door waits before it signs others' objects anew. It is random, and longer in a large fleet, so that
// few doors do the same work.
func (l *loop) resignDelay() time.Duration {
	return time.Second + rand.N(max(resignWithin, time.Duration(len(l.members))*resignWithin/100))
}

// resignSoon schedules a check for orphans after the members of the fleet have changed.
func (l *loop) resignSoon() {
	if soon := l.now().Add(l.resignDelay()); l.nextOrphanCheck.IsZero() || soon.Before(l.nextOrphanCheck) && len(l.store.Orphans()) > 0 {
		l.nextOrphanCheck = soon // not all doors at once
	}
}

// resignAfter schedules the next check for orphans.
func (l *loop) resignAfter(d time.Duration) { l.nextOrphanCheck = l.now().Add(d) }

// resignOwnTask is the re-signing of this host's own objects.
func (l *loop) resignOwnTask() task { return task{l.nextOwnResign, l.resignOwn} }

// orphansTask is the next check for objects whose signature is refused.
func (l *loop) orphansTask() task { return task{l.nextOrphanCheck, l.resignOrphans} }
