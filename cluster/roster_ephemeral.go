package cluster

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/instant"
)

// A plain host is ephemeral if its certificate has pki.GroupEphemeral. Doors reap such a host after minutes, and it then counts as having
// left. When its certificate has expired, every host deletes its notices and refuses them from other hosts. That needs no tombstone, because
// each notice contains its deadline: the host's own notice in its certificate, a door's notice in its extension.

const (
	// EphemeralReapAfter is how long an ephemeral host must be failed before it is reaped.
	EphemeralReapAfter = 3 * time.Minute
	// isolatedReapAfter replaces it on a door that has lost all other members, which may be a partition or the end of a pool.
	isolatedReapAfter = 30 * time.Minute
	// forgetGrace is how long a host is kept at least after its certificate has expired: clocks differ.
	forgetGrace = time.Hour
	// forgetEvery aligns all deadlines. Updates wait while rosters differ, so a clock that is off delays them only once in this time.
	forgetEvery = 24 * time.Hour
	// keepDeletion is how long a deletion outlasts the certificates that it refuses. A door that is partitioned from the deleting door
	// can renew them until it receives the deletion.
	keepDeletion = 30 * 24 * time.Hour
	// extensionDeadline starts the extension of a door's notice about an ephemeral host. The deadline follows, as a varint.
	extensionDeadline = 1
)

// deadline is when a notice is forgotten, in Unix seconds; 0 means never.
type deadline int64

func deadlineAfter(t time.Time) deadline {
	return deadline(t.Add(forgetGrace).Truncate(forgetEvery).Add(forgetEvery).Unix())
}

func (d deadline) hasPassed(now time.Time) bool { return d != 0 && now.Unix() >= int64(d) }

// ephemeralCertificate parses the certificate of an ephemeral host, and returns nil for any other. It does not verify the certificate, so
// that hosts of a removed authority are forgotten too.
func ephemeralCertificate(credential []byte) *x509.Certificate {
	if !bytes.Contains(credential, []byte(pki.GroupEphemeral)) { // much faster than parsing
		return nil
	}
	cert, err := x509.ParseCertificate(credential)
	if err != nil || !slices.Contains(cert.Subject.Organization, pki.GroupEphemeral) || slices.Contains(cert.Subject.Organization, pki.GroupDoors) {
		return nil
	}
	return cert
}

func certificateDeadline(credential []byte) deadline {
	if cert := ephemeralCertificate(credential); cert != nil {
		return deadlineAfter(cert.NotAfter)
	}
	return 0
}

func (n Notice) deadline() deadline {
	if n.source() == sourceSelf {
		return certificateDeadline(n.Credential)
	}
	if len(n.extension) == 0 || n.extension[0] != extensionDeadline {
		return 0
	}
	seconds, _ := binary.Varint(n.extension[1:])
	return deadline(seconds)
}

// isExpired reports whether a notice is forgotten. The notices of doors stay as long as the host's own notice: its certificate may have
// been renewed.
func (w hostNotices) isExpired(n Notice, now time.Time) bool {
	return (n.source() == sourceSelf || w[sourceSelf].Entry == 0) && n.deadline().hasPassed(now)
}

// withoutExpired returns the notices that are not forgotten. With keepOwn, it keeps the host's own notice in any case.
func (w hostNotices) withoutExpired(now time.Time, keepOwn bool) (kept hostNotices) {
	for _, source := range []int{sourceSelf, sourceFormer, sourceReaper, sourceDoors} {
		if n := w[source]; (keepOwn && source == sourceSelf) || !kept.isExpired(n, now) {
			kept, _ = kept.merge(n)
		}
	}
	return kept
}

var errExpiredHost = errors.New("the host was ephemeral, and its certificate has expired: run picket join on that host")

// deadlineExtension returns the extension for a door's notice about a host; nil unless the host is ephemeral.
func (w hostNotices) deadlineExtension(state RosterState, now time.Time) ([]byte, error) {
	cert := ephemeralCertificate(w[sourceSelf].Credential)
	switch {
	case w[sourceSelf].Entry == 0 && w[sourceDoors].deadline() != 0:
		return nil, errExpiredHost
	case cert == nil:
		return nil, nil
	case state == RosterDeleted && w[sourceDoors].Entry > 0 && w[sourceDoors].deadline() == 0:
		return nil, nil // it also refuses the certificate of an earlier, permanent host of this name
	}
	end := cert.NotAfter
	if state == RosterDeleted { // the host may have a renewed certificate that it has not used yet
		end = instant.Max(end, now.Add(cert.NotAfter.Sub(cert.NotBefore))).Add(keepDeletion)
	}
	return binary.AppendVarint([]byte{extensionDeadline}, int64(deadlineAfter(end))), nil
}

// ForgetExpired deletes the notices that have expired while this host was down. Call it before the first merge.
func (r *Roster) ForgetExpired() error {
	_, err := r.forgetExpired(time.Now())
	return err
}

// IsEphemeral reports whether a host is ephemeral, by its newest certificate. It returns false for an unknown host.
func (r *Roster) IsEphemeral(node string) bool {
	h := r.hostByName(node)
	return h != nil && h.ephemeral
}

// HasAnnouncedLeave reports whether a host has left by its own notice, so that its pods have stopped. An ephemeral host that a door has
// reaped also has the state RosterLeft, but may still be running.
func (r *Roster) HasAnnouncedLeave(node string) bool {
	h := r.hostByName(node)
	return h != nil && h.standing.State == RosterLeft && h.notices[sourceSelf].State == RosterLeft
}

// IsRetired reports whether an ephemeral host's certificate is forgotten or replaced, so that the objects that it signed are obsolete.
func (r *Roster) IsRetired(node string, credential []byte) bool {
	if own, _ := r.credentialOf(node); bytes.Equal(own, credential) {
		return false
	}
	cert := ephemeralCertificate(credential)
	return cert != nil && (deadlineAfter(cert.NotAfter).hasPassed(time.Now()) || r.Replaced(node, pki.Issued(cert)))
}

// expiryCheck is the input of a call of forgetExpired. Its result changes only with the roster and with the day.
type expiryCheck struct {
	version uint64
	day     int64
}

// forgetExpired deletes the expired notices, and returns the hosts that are no longer in the roster.
func (r *Roster) forgetExpired(now time.Time) (forgotten []string, err error) {
	r.writing.Lock()
	defer r.writing.Unlock()
	check := expiryCheck{r.Version(), now.Truncate(forgetEvery).Unix()}
	if check == r.lastExpiryCheck {
		return nil, nil
	}
	self, err := r.auth.Self()
	if err != nil {
		return nil, err
	}
	changes := map[string]hostNotices{}
	for node, h := range r.hosts { // applyChanges modifies it only with writing held
		if !h.firstDeadline.hasPassed(now) {
			continue
		}
		w := r.noticesOf(node)
		if kept := w.withoutExpired(now, node == self.Node); kept.count() < w.count() {
			changes[node] = kept
			if kept.count() == 0 {
				forgotten = append(forgotten, node)
			}
		}
	}
	if err := r.commit(changes); err != nil {
		return nil, err
	}
	r.lastExpiryCheck = check
	return forgotten, nil
}

func (w hostNotices) count() (count int) {
	for _, n := range w {
		count += boolToInt(n.Entry > 0)
	}
	return count
}

// forgetExpired removes expired ephemeral hosts from the roster and from the member table.
func (j *rejoiner) forgetExpired() {
	m := j.m
	version := m.roster.Version()
	forgotten, err := m.roster.forgetExpired(time.Now())
	if err != nil {
		m.log.Error("cannot remove expired ephemeral hosts from the member list", "error", err)
	}
	if len(forgotten) > 0 {
		m.members.removeFailed(forgotten)
		m.log.Info("removed ephemeral hosts with expired certificates from the member list", "hosts", len(forgotten))
	}
	if m.roster.Version() != version {
		m.notifyChanged()
	}
}

// reapAfter returns how long a failed member must be failed before this host reaps it.
func (j *rejoiner) reapAfter(node string) time.Duration {
	switch {
	case !j.m.roster.IsEphemeral(node) || time.Since(j.inMinorityAt) < EphemeralReapAfter:
		return j.m.config.ReapAfter
	case time.Since(j.isolatedAt) < EphemeralReapAfter:
		return min(j.m.config.ReapAfter, isolatedReapAfter)
	}
	return min(j.m.config.ReapAfter, EphemeralReapAfter)
}

// checkMinority records whether this host reaches fewer than half of the permanent members, and whether it has lost several ephemeral
// members and reaches no other. Then it is probably partitioned, and must not remove ephemeral hosts that the rest of the fleet still counts.
func (j *rejoiner) checkMinority(absent []hostState) {
	r := j.m.roster
	var failed, all memberCount
	for _, f := range absent {
		failed.add(r, f.node)
	}
	if failed.ephemeral == 0 {
		return
	}
	for _, s := range r.All() {
		all.add(r, s.Node)
	}
	if 2*failed.permanent > all.permanent {
		j.inMinorityAt = time.Now()
	}
	if failed.ephemeral > 1 && failed.ephemeral == all.ephemeral && failed.permanent >= all.permanent-1 {
		j.isolatedAt = time.Now()
	}
}

type memberCount struct{ permanent, ephemeral int }

// add counts a host if it is a member.
func (c *memberCount) add(r *Roster, node string) {
	switch s, listed := r.Standing(node); {
	case !listed || s.State != RosterMember:
	case r.IsEphemeral(node):
		c.ephemeral++
	default:
		c.permanent++
	}
}

// dropExpired removes the certificates of forgotten hosts from the caches, once a day. The caller holds mu.
func (c *certificates) dropExpired(now time.Time) {
	day := now.Truncate(forgetEvery)
	if day.Equal(c.droppedOn) {
		return
	}
	c.droppedOn = day
	maps.DeleteFunc(c.trusted, func(_ [sha256.Size]byte, t trustedCertificate) bool { return t.deadline.hasPassed(now) })
	maps.DeleteFunc(c.shared, func(_ [sha256.Size]byte, credential []byte) bool {
		return certificateDeadline(credential).hasPassed(now)
	})
}
