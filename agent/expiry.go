package agent

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/expiry"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
)

// warnBefore is how long before an administrator's certificate expires the agent begins to warn, every day.
const warnBefore = 14 * 24 * time.Hour

// warnRenewerBefore is the same for a renewing authority, whose successor must reach every host before it can be used.
const warnRenewerBefore = 90 * 24 * time.Hour

// CheckCertificates returns the problem of the administrator's certificates; message is "" if there is none. It also copies usable
// certificates.
func (t *Trust) CheckCertificates() (reason, message string) {
	t.syncRenewed()
	t.mu.Lock()
	refused := t.refused
	t.mu.Unlock()
	if refused != "" {
		return reasons.InvalidCertificate, refused
	}
	t.saveCopy()
	return reasons.CertificateExpires, t.ExpiryWarning()
}

// setRenewal records whether the fleet renews certificates, and why this host's certificate is not renewed.
func (t *Trust) setRenewal(active, keyless bool, err error) {
	failed := ""
	if err != nil {
		failed = err.Error()
	}
	t.mu.Lock()
	changed := t.renewal.active != active || t.renewal.keyless != keyless || t.renewal.failed != failed
	t.renewal.active, t.renewal.keyless, t.renewal.failed = active, keyless, failed
	t.mu.Unlock()
	if changed {
		chans.Signal(t.reloaded)
	}
}

// ExpiryWarning reports which of the administrator's certificates expires soon, or has expired; "" when none does.
func (t *Trust) ExpiryWarning() string {
	_, authorityEnd := t.Identity().Expiry()
	err := cmp.Or(t.hostExpires(), t.endsWithin(warnBefore, pki.FileCA, authorityEnd), t.renewerExpires())
	if err == nil {
		return ""
	}
	t.warn(reasons.CertificateExpires, err)
	return err.Error()
}

// hostExpires returns an error if this host's certificate expires soon and the fleet has not renewed it. A certificate that the fleet
// renews may have a lifetime below warnBefore; it is only reported in the last eighth of its lifetime.
func (t *Trust) hostExpires() error {
	t.mu.Lock()
	renewal := t.renewal
	t.mu.Unlock()
	leaf, soon, why := t.Identity().Certificate.Leaf, warnBefore, ""
	if t.managed {
		soon = expiry.Notice
	}
	if renewal.active || slices.Contains(leaf.Subject.Organization, pki.GroupEphemeral) { // also before a renewing host is known
		soon = min(soon, leaf.NotAfter.Sub(leaf.NotBefore)/8)
	}
	switch {
	case t.Now().After(leaf.NotAfter):
		why = " (expired certificates are not renewed automatically)"
	case renewal.failed != "":
		why = fmt.Sprintf(" (automatic renewal failed: %s)", renewal.failed)
	}
	if err := t.endsWithin(soon, pki.FileHost, leaf.NotAfter); err != nil {
		return fmt.Errorf("%w%s", err, why)
	}
	return nil
}

func (t *Trust) endsWithin(soon time.Duration, file string, end time.Time) error {
	if end.Sub(t.Now()) >= soon {
		return nil
	}
	fix := ". Create a new certificate with picket pki and copy it there; no restart is needed"
	if t.managed && file == pki.FileHost {
		fix = "" // see remedy
	}
	return fmt.Errorf("%s expires at %s, and other hosts and users reject this host after that time%s",
		filepath.Join(t.cfg.API.PKI, file), end.UTC().Format(time.RFC3339), fix)
}

// renewerExpires returns an error if this host has the fleet's renewing key, and that key is unreadable or expires soon.
func (t *Trust) renewerExpires() error {
	switch r, err := pki.ReadRenewer(t.cfg.API.PKI); {
	case errors.Is(err, fs.ErrNotExist):
		return t.checkRenewed()
	case err != nil:
		return fmt.Errorf("this host cannot renew the certificates of other hosts: %w", err)
	case r.Expiry().Sub(t.Now()) < warnRenewerBefore && t.managed:
		return fmt.Errorf("the CA certificate of the renewal key expires at %s, and all renewed certificates with it", r.Expiry().UTC().Format(time.RFC3339))
	case r.Expiry().Sub(t.Now()) < warnRenewerBefore:
		return fmt.Errorf("the CA certificate of the renewal key expires at %s: run picket pki renewer again, and copy the new %s to every host",
			r.Expiry().UTC().Format(time.RFC3339), pki.FileCA)
	}
	return nil
}

// checkRenewed returns an error on a door whose fleet depends on automatic renewal and has lost the key for it.
func (t *Trust) checkRenewed() error {
	t.mu.Lock()
	keyless := t.renewal.keyless
	t.mu.Unlock()
	if id := t.Identity(); keyless && t.managed && id.Door() && len(id.Admitters()) > 0 {
		return fmt.Errorf("no host has %s, so no host can join and no certificate is renewed", pki.FileRenewKey)
	}
	return nil
}

// remedy returns what a managed host needs if CheckCertificates finds a problem.
func (t *Trust) remedy() finding.Cause {
	id, now := t.Identity(), t.Now()
	host, authority := id.Expiry()
	renewer, noRenewer := pki.ReadRenewer(t.cfg.API.PKI)
	t.mu.Lock()
	refused := t.refused != ""
	t.mu.Unlock()
	switch {
	case !t.managed || authority.Sub(now) < warnBefore:
		return ""
	case now.Before(id.Certificate.Leaf.NotBefore):
		return finding.ClockBehind
	case now.After(host):
	case refused:
		return finding.NeedsRestart
	case noRenewer == nil && renewer.Expiry().Sub(now) < warnRenewerBefore:
		return finding.NeedsRenewer
	}
	return finding.NeedsCertificate(id.Door())
}
