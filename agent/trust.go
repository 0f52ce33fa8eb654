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
	"sync"
	"time"

	"github.com/picketd/picket/agent/internal/host/health"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/sys/hostfiles"
)

// selfRenewalInterval is how often a host with an authority of its own checks whether its certificates must be renewed.
const selfRenewalInterval = 24 * time.Hour

// Trust manages the certificates of this host's API: the administrator's certificates in api.pki or, without those, certificates of a
// self-generated authority in <dataDir>/pki.
type Trust struct {
	cfg     Config
	host    pki.Host
	own     string // directory of the host's own authority; "" when the administrator's certificates are used
	managed bool   // picketd maintains the files in api.pki; see package follow
	serving *pki.Serving
	Now     func() time.Time

	reloaded     chan struct{} // signals that other certificate files were read
	identityCopy health.Retry  // see saveCopy

	mu      sync.Mutex
	report  func(reason string, err error) // reports a problem; nil until there is a loop
	pending []warning
	refused string // why the present files are not used; "" if they are
	renewal struct {
		active  bool   // hosts of this fleet renew certificates
		keyless bool   // no host has the renewal key, not even one that is down
		failed  string // why this host's certificate is not renewed
	}
}

type warning struct {
	reason string
	err    error
}

// NewTrust reads the certificates. A host without certificates generates them at its first start, together with an administrator's
// kubeconfig in <dataDir>/kubeconfig.
func NewTrust(cfg Config, log *slog.Logger) (*Trust, error) {
	t := &Trust{cfg: cfg, Now: cfg.platform().Now, reloaded: make(chan struct{}, 1), host: pki.Host{Node: cfg.Node.Name, Door: true, Addresses: []string{cfg.apiAddress()}}}
	dir := cfg.API.PKI
	if err := cfg.joinPaths().Recover(); err != nil {
		t.warn(reasons.JoinNotUndone, err)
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
		t.syncRenewed()
		_ = os.Remove(cfg.data().OwnKubeconfig()) // it belongs to the host's own authority, which users of a fleet do not need
	}
	if err := t.loadCertificates(dir, func(err error) {
		t.setRefused(err)
		if err == nil {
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
func (t *Trust) loadCertificates(dir string, report func(error)) error {
	var err error
	t.serving, err = pki.NewServing(dir, t.cfg.data().RenewedCert(), t.Now, report)
	if err == nil {
		err = t.cfg.checkIdentity(t.serving.Identity())
	}
	if err == nil {
		return nil
	}
	last, lost := pki.NewServing(t.cfg.data().lastPKI(), t.cfg.data().RenewedCert(), t.Now, report)
	if lost != nil || t.cfg.checkIdentity(last.Identity()) != nil {
		return err
	}
	t.serving = last
	last.Watch(dir)
	t.setRefused(fmt.Errorf("still using the previous certificates: %w", err))
	return nil
}

// setRefused records why new files are not used; nil means that they are.
func (t *Trust) setRefused(err error) {
	text := ""
	if err != nil {
		t.warn(reasons.InvalidCertificate, err)
		text = err.Error()
	}
	t.mu.Lock()
	t.refused = text
	t.mu.Unlock()
	chans.Signal(t.reloaded)
}

// saveCopy copies the administrator's certificates that are in use.
func (t *Trust) saveCopy() {
	if t.own != "" {
		return
	}
	err := t.identityCopy.Do(func() error {
		err := t.Identity().Write(t.cfg.data().lastPKI())
		if err == nil && t.managed {
			err = hostfiles.Paths{PKI: t.cfg.API.PKI, GossipKeys: t.cfg.Cluster.GossipKeys, DataDir: t.cfg.DataDir}.SaveCopy()
		}
		if err != nil {
			return fmt.Errorf("cannot save a copy of the certificates, so picketd would fail to start during an incomplete renewal or after a hostname "+
				"change: %w", err)
		}
		return nil
	})
	if err != nil {
		t.warn(reasons.CertificateNotKept, err)
	}
}

// renewedCopy returns the path of a copy of the renewed certificate, with which a host can return after the loss of dataDir.
func (c Config) renewedCopy() string {
	return filepath.Join(filepath.Dir(c.API.PKI), "renewed-host.crt")
}

// syncRenewed replaces the renewed certificate or its copy if the other is valid for longer.
func (t *Trust) syncRenewed() {
	end := func(renewed string) time.Time {
		if id, _ := pki.ReadRenewedIdentity(t.cfg.API.PKI, renewed, t.Now()); id != nil {
			return id.Certificate.Leaf.NotAfter
		}
		return time.Time{}
	}
	from, to := t.cfg.data().RenewedCert(), t.cfg.renewedCopy()
	if !file.Exists(from) && !file.Exists(to) {
		return
	}
	switch end(from).Compare(end(to)) {
	case 0:
		return
	case -1:
		from, to = to, from
	}
	if err := hostfiles.Copy(from, to); err != nil {
		t.warn(reasons.CertificateNotKept, fmt.Errorf("cannot copy the renewed certificate, so this host needs a new one if it loses %s: %w", from, err))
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
	id, err := pki.ReadRenewedIdentity(c.API.PKI, c.data().RenewedCert(), time.Now())
	if err != nil {
		return fmt.Errorf("api.pki: %w", err)
	}
	return c.checkIdentity(id)
}

// warn reports a problem through the loop. Until the loop exists, it queues the problem for ReportTo. It is safe for concurrent use.
func (t *Trust) warn(reason string, err error) {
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

// ReportTo sets the function that reports problems, and reports the queued problems.
func (t *Trust) ReportTo(report func(reason string, err error)) {
	t.mu.Lock()
	pending := t.pending
	t.report, t.pending = report, nil
	t.mu.Unlock()
	for _, u := range pending {
		report(u.reason, u.err)
	}
}

func (t *Trust) Identity() *pki.Identity { return t.serving.Identity() }

func (t *Trust) tlsConfig() *tls.Config { return t.serving.TLSConfig() }

// renewOwn generates the host's own certificates if they are missing or expire soon, and writes the matching kubeconfig.
func (t *Trust) renewOwn() error {
	fleet := cmp.Or(t.cfg.Cluster.Name, DefaultFleet)
	start, err := pki.FirstStart(t.own, fleet, t.host, t.Now())
	if err != nil {
		return err
	}
	if start.Stale != "" {
		t.warn(reasons.CertificateNotRenewed, errors.New(start.Stale))
	}
	if len(start.Admin.Cert) == 0 {
		return nil
	}
	text := pki.Kubeconfig("https://"+t.serverAddress(), start.CA, start.Admin, fleet, pki.AdminName)
	path := t.cfg.data().OwnKubeconfig()
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return nil
	}
	if err := file.ReplaceState(path, text, false); err != nil {
		return fmt.Errorf("cannot write the administrator's kubeconfig: %w", err)
	}
	return nil
}

// serverAddress returns the API's address for the kubeconfig.
func (t *Trust) serverAddress() string {
	if t.cfg.API.Advertise != "" {
		return t.cfg.API.Advertise
	}
	host, port, err := net.SplitHostPort(t.cfg.API.Listen)
	if ip := net.ParseIP(host); err == nil && (host == "" || (ip != nil && ip.IsUnspecified())) {
		host = t.host.Addresses[0]
	}
	return net.JoinHostPort(host, port)
}
