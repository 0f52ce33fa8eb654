package agent

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/health"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/file"
)

// selfRenewalInterval is how often a host with an authority of its own checks whether its certificates must be renewed.
const selfRenewalInterval = 24 * time.Hour

// trust manages the certificates of this host's API: the administrator's certificates in api.pki or, without those, certificates of a
// self-generated authority in <dataDir>/pki.
type trust struct {
	cfg     Config
	host    pki.Host
	own     string // directory of the host's own authority; "" when the administrator's certificates are used
	managed bool   // picketd maintains the files in api.pki; see package follow
	serving *pki.Serving
	now     func() time.Time

	reloaded     chan struct{} // signals that other certificate files were read
	identityCopy health.Retry  // see saveCopy

	mu      sync.Mutex
	report  func(reason string, err error) // reports a problem; nil until there is a loop
	pending []warning
	refused string // why the present files are not used; "" if they are
	renewal struct {
		active bool   // hosts of this fleet renew certificates
		failed string // why this host's certificate is not renewed
	}
}

type warning struct {
	reason string
	err    error
}

// newTrust reads the certificates. A host without certificates generates them at its first start, together with an administrator's
// kubeconfig in <dataDir>/kubeconfig.
func newTrust(cfg Config, log *slog.Logger) (*trust, error) {
	t := &trust{cfg: cfg, now: time.Now, reloaded: make(chan struct{}, 1), host: pki.Host{Node: cfg.Node.Name, Door: true, Addresses: []string{cfg.apiAddress()}}}
	dir := cfg.API.PKI
	if err := cfg.joinPaths().Recover(); err != nil {
		t.warn("JoinNotUndone", err)
	}
	switch _, err := os.Stat(cfg.hostCert()); {
	case errors.Is(err, fs.ErrNotExist):
		t.own = filepath.Join(cfg.DataDir, "pki")
		_ = os.RemoveAll(cfg.data().lastPKI()) // copies of certificates that were removed must not be used again
		dir = t.own
		if err := t.renewOwn(); err != nil {
			return nil, err
		}
	case err != nil:
		return nil, fmt.Errorf("api.pki: cannot access this host's certificate: %w", err)
	default:
		t.managed = pki.IsManaged(dir)
		_ = os.Remove(cfg.data().ownKubeconfig()) // it belongs to the host's own authority, which users of a fleet do not need
	}
	if err := t.loadCertificates(dir, func(err error) {
		if t.setRefused(err); err == nil {
			log.Info("loaded new certificates", "directory", dir)
		}
	}); err != nil {
		return nil, err
	}
	t.saveCopy()
	return t, nil
}

// loadCertificates starts to use the certificates in dir. If they are unusable, it uses the copies of the last valid certificates: a host
// that boots in the middle of a renewal must still run its pods.
func (t *trust) loadCertificates(dir string, report func(error)) error {
	var err error
	if t.serving, err = pki.NewRenewedServing(dir, t.cfg.data().renewedCert(), t.now, report); err == nil {
		err = t.cfg.checkIdentity(t.serving.Identity())
	}
	if err == nil {
		return nil
	}
	last, lost := pki.NewRenewedServing(t.cfg.data().lastPKI(), t.cfg.data().renewedCert(), t.now, report)
	if lost != nil || t.cfg.checkIdentity(last.Identity()) != nil {
		return err
	}
	t.serving = last
	last.Watch(dir)
	t.setRefused(fmt.Errorf("still using the previous certificates: %w", err))
	return nil
}

// setRefused records why new files are not used; nil means that they are.
func (t *trust) setRefused(err error) {
	text := ""
	if err != nil {
		t.warn("InvalidCertificate", err)
		text = err.Error()
	}
	t.mu.Lock()
	t.refused = text
	t.mu.Unlock()
	core.Signal(t.reloaded)
}

// saveCopy copies the administrator's certificates that are in use.
func (t *trust) saveCopy() {
	if t.own != "" {
		return
	}
	err := t.identityCopy.Do(func() error {
		if err := t.identity().Write(t.cfg.data().lastPKI()); err != nil {
			return fmt.Errorf("cannot save a copy of the certificates, so picketd would fail to start during an incomplete renewal or after a hostname "+
				"change: %w", err)
		}
		return nil
	})
	if err != nil {
		t.warn("CertificateNotKept", err)
	}
}

func (c Config) checkIdentity(id *pki.Identity) error {
	if id.Node() == c.Node.Name {
		last, _ := pki.ReadIdentity(c.data().lastPKI(), time.Now())
		return id.Supersedes(last, c.API.PKI)
	}
	return fmt.Errorf("api.pki: %s is the certificate of %s, but node.name is %s: copy this host's own certificate there, or create it with picket "+
		"pki host %[3]s",
		c.hostCert(), id.Node(), c.Node.Name)
}

// CheckCertificates returns an error if the administrator's certificates cannot be used. A host that has none makes its own.
func (c Config) CheckCertificates() error {
	if _, err := os.Stat(c.hostCert()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	id, err := pki.ReadRenewedIdentity(c.API.PKI, c.data().renewedCert(), time.Now())
	if err != nil {
		return fmt.Errorf("api.pki: %w", err)
	}
	return c.checkIdentity(id)
}

// warn reports a problem through the loop. Until the loop exists, it queues the problem for reportTo. It is safe for concurrent use.
func (t *trust) warn(reason string, err error) {
	t.mu.Lock()
	report := t.report
	if report == nil {
		t.pending = append(t.pending, warning{reason, err})
	}
	t.mu.Unlock()
	if report != nil {
		report(reason, err)
	}
}

// reportTo sets the function that reports problems, and reports the queued problems.
func (t *trust) reportTo(report func(reason string, err error)) {
	t.mu.Lock()
	pending := t.pending
	t.report, t.pending = report, nil
	t.mu.Unlock()
	for _, u := range pending {
		report(u.reason, u.err)
	}
}

func (t *trust) identity() *pki.Identity { return t.serving.Identity() }

func (t *trust) tlsConfig() *tls.Config { return t.serving.TLSConfig() }

// renewOwn generates the host's own certificates if they are missing or expire soon, and writes the matching kubeconfig.
func (t *trust) renewOwn() error {
	fleet := cmp.Or(t.cfg.Cluster.Name, defaultFleet)
	start, err := pki.FirstStart(t.own, fleet, t.host, t.now())
	if err != nil {
		return err
	}
	if start.Stale != "" {
		t.warn("CertificateNotRenewed", errors.New(start.Stale))
	}
	if len(start.Admin.Cert) == 0 {
		return nil
	}
	text := pki.Kubeconfig("https://"+t.serverAddress(), start.CA, start.Admin, fleet, pki.AdminName)
	path := t.cfg.data().ownKubeconfig()
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return nil
	}
	if err := file.ReplaceState(path, text, false); err != nil {
		return fmt.Errorf("cannot write the administrator's kubeconfig: %w", err)
	}
	return nil
}

// serverAddress returns the API's address for the kubeconfig.
func (t *trust) serverAddress() string {
	if t.cfg.API.Advertise != "" {
		return t.cfg.API.Advertise
	}
	host, port, err := net.SplitHostPort(t.cfg.API.Listen)
	if ip := net.ParseIP(host); err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
		host = t.host.Addresses[0]
	}
	return net.JoinHostPort(host, port)
}

// warnBefore is how long before an administrator's certificate expires the agent begins to warn, every day.
const warnBefore = 14 * 24 * time.Hour

// warnRenewerBefore is the same for a renewing authority, whose successor must reach every host before it can be used.
const warnRenewerBefore = 90 * 24 * time.Hour

// checkCertificates returns the problem of the administrator's certificates; message is "" if there is none. It also copies usable
// certificates.
func (t *trust) checkCertificates() (reason, message string) {
	t.mu.Lock()
	refused := t.refused
	t.mu.Unlock()
	if refused != "" {
		return "InvalidCertificate", refused
	}
	t.saveCopy()
	return "CertificateExpires", t.expiryWarning()
}

// setRenewal records whether the fleet renews certificates, and why this host's certificate is not renewed.
func (t *trust) setRenewal(active bool, err error) {
	failed := ""
	if err != nil {
		failed = err.Error()
	}
	t.mu.Lock()
	changed := t.renewal.active != active || t.renewal.failed != failed
	t.renewal.active, t.renewal.failed = active, failed
	t.mu.Unlock()
	if changed {
		core.Signal(t.reloaded)
	}
}

// expiryWarning reports which of the administrator's certificates expires soon, or has expired; "" when none does.
func (t *trust) expiryWarning() string {
	_, authorityEnd := t.identity().Expiry()
	err := cmp.Or(t.hostExpires(), t.endsWithin(warnBefore, pki.FileCA, authorityEnd), t.renewerExpires())
	if err == nil {
		return ""
	}
	t.warn("CertificateExpires", err)
	return err.Error()
}

// hostExpires returns an error if this host's certificate expires soon and the fleet has not renewed it. A certificate that the fleet
// renews may have a lifetime below warnBefore; it is only reported in the last eighth of its lifetime.
func (t *trust) hostExpires() error {
	t.mu.Lock()
	renewal := t.renewal
	t.mu.Unlock()
	leaf, soon, why := t.identity().Certificate.Leaf, warnBefore, ""
	if renewal.active || slices.Contains(leaf.Subject.Organization, pki.GroupEphemeral) { // also before a renewing host is known
		soon = min(soon, leaf.NotAfter.Sub(leaf.NotBefore)/8)
	}
	switch {
	case t.now().After(leaf.NotAfter):
		why = " (expired certificates are not renewed automatically)"
	case renewal.failed != "":
		why = fmt.Sprintf(" (automatic renewal failed: %s)", renewal.failed)
	}
	if err := t.endsWithin(soon, pki.FileHost, leaf.NotAfter); err != nil {
		return fmt.Errorf("%w%s", err, why)
	}
	return nil
}

func (t *trust) endsWithin(soon time.Duration, file string, end time.Time) error {
	if end.Sub(t.now()) >= soon {
		return nil
	}
	return fmt.Errorf("%s expires at %s, and other hosts and users reject this host after that time. Create a new certificate with picket pki and "+
		"copy it there; no restart is needed",
		filepath.Join(t.cfg.API.PKI, file), end.UTC().Format(time.RFC3339))
}

// renewerExpires returns an error if this host has the fleet's renewing key, and that key is unreadable or expires soon.
func (t *trust) renewerExpires() error {
	switch r, err := pki.ReadRenewer(t.cfg.API.PKI); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("this host cannot renew the certificates of other hosts: %w", err)
	case r.Expiry().Sub(t.now()) < warnRenewerBefore:
		return fmt.Errorf("the CA certificate of the renewal key expires at %s: run picket pki renewer again, and copy the new %s to every host",
			r.Expiry().UTC().Format(time.RFC3339), pki.FileCA)
	}
	return nil
}
