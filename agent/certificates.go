package agent

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/trust/follow"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/internal/sys/file"
)

const gossipKeysInterval = 10 * time.Second

// The fleet renews the certificates of its hosts if some hosts have the key of a renewing authority (pki.Renewer). A host requests a
// renewal from such a host when its certificate is due, and leaves the administrator's files unchanged: see pki.ReadRenewedIdentity.

const (
	// RenewalInterval is how often a host checks whether its certificate is due, and retries after a failure.
	RenewalInterval = 10 * time.Minute
	renewalTimeout  = 10 * time.Second
)

// certManager reports and renews this host's certificates, and renews the certificates of other hosts. It runs outside the loop.
type certManager struct {
	cfg   Config
	log   *slog.Logger
	loop  *Loop
	fleet *fleet.Connection
	trust *Trust
}

// certificateReport returns the certificates for this host's Report; it is empty if the host generated its own.
func (c Config) certificateReport(id *pki.Identity) nodes.Certificates {
	if !file.Exists(c.hostCert()) {
		return nodes.Certificates{}
	}
	report := nodes.Certificates{Authorities: id.Trusted(), By: id.CertifiedBy()}
	if r, err := pki.ReadRenewer(c.API.PKI); err == nil {
		report.Renews = r.Fingerprint()
	}
	return report
}

func (m *certManager) reportCertificates(ctx context.Context) {
	id := m.trust.Identity()
	now := m.cfg.certificateReport(id)
	if m.trust.managed {
		now.ManagedKey = pki.KeySum(id.Certificate.Leaf)
	}
	_ = m.loop.Do(ctx, func() error { // fails only when the agent stops
		if report := &m.loop.Node.Report; !reflect.DeepEqual(report.Certificates, now) {
			report.Certificates = now
			m.loop.Hosts.PublishNode(m.loop.Node)
			m.loop.Hosts.SaveReport()
		}
		return nil
	})
}

// renewalTask requests the renewal of this host's certificate when it is due.
func (m *certManager) renewalTask() periodicTask {
	retry, pause := make(chan struct{}, 1), time.Second
	return periodicTask{interval: RenewalInterval, atStart: true, wake: [2]<-chan struct{}{retry}, run: func(ctx context.Context) error {
		if m.trust.own != "" {
			return nil
		}
		m.reportCertificates(ctx)
		m.loop.WaitAfterStart(ctx, cluster.InitialSync) // a host that was off may have little time left
		var doors []string
		var keyless bool
		err := m.loop.Do(ctx, func() (err error) {
			m.loop.Refresh()
			m.loop.Hosts.RefreshMembers()
			keyless = !m.loop.Hosts.HasRenewer()
			doors, err = m.loop.Hosts.FindRenewers()
			return err
		})
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the agent is stopping
		}
		id, now := m.trust.Identity(), m.trust.Now()
		due := !now.Before(pki.RenewalDue(id.Certificate.Leaf)) && now.Before(id.Certificate.Leaf.NotAfter)
		if due && len(doors) > 0 {
			err = m.RequestRenewal(ctx, id, doors[rand.N(len(doors))])
		}
		pause = min(2*pause, RenewalInterval)
		if (due || m.trust.managed) && (len(doors) == 0 || err != nil) && pause < RenewalInterval {
			time.AfterFunc(pause, func() { chans.Signal(retry) }) // just after a start, no door may be known yet
		}
		m.trust.setRenewal(len(doors) > 0, keyless, err)
		return nil
	}}
}

func (m *certManager) RequestRenewal(ctx context.Context, id *pki.Identity, door string) error {
	ctx, cancel := context.WithTimeout(ctx, renewalTimeout)
	defer cancel()
	var cert *x509.Certificate
	var err error
	if door == m.cfg.Node.Name {
		cert, err = m.renewCertificate(ctx, id.Certificate.Leaf)
	} else {
		var answer []byte
		answer, err = m.fleet.Peers.AskRenewal(ctx, door)
		if err == nil {
			cert, err = x509.ParseCertificate(answer)
		}
	}
	if err == nil {
		err = id.CanRenew(cert, m.trust.Now())
	}
	if err == nil {
		err = pki.KeepRenewed(m.cfg.data().RenewedCert(), cert)
	}
	if err != nil {
		m.log.Warn("cannot renew this host's certificate", "by", door, "error", err)
		return fmt.Errorf("renewal by %s failed: %w", door, err)
	}
	m.log.Info("this host's certificate was renewed", "by", door, "until", cert.NotAfter)
	return nil
}

// renewCertificate renews a certificate if this host has a renewing key, and all hosts would accept the result.
func (m *certManager) renewCertificate(ctx context.Context, cert *x509.Certificate) (*x509.Certificate, error) {
	r, err := pki.ReadRenewer(m.cfg.API.PKI)
	if err != nil {
		return nil, err
	}
	if err := m.loop.Do(ctx, func() error { return m.loop.Hosts.TrustedByAll(r.Fingerprint()) }); err != nil {
		return nil, err
	}
	return r.Renew(cert, m.trust.Now())
}

// ServeRenewal renews the certificate of the connection. One that was issued for a join token must be in the roster.
func (m *certManager) ServeRenewal(w http.ResponseWriter, r *http.Request) {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		http.Error(w, "only the agents of other hosts may use this endpoint", http.StatusForbidden)
		return
	}
	cert := r.TLS.VerifiedChains[0][0]
	by, err := m.fleet.Peers.Caller(cert) // refuses deleted hosts
	if err == nil && pki.TokenOf(cert) != "" {
		err = fleet.CheckAnnounced(m.fleet.Roster, cert)
	}
	if err == nil {
		cert, err = m.renewCertificate(r.Context(), cert)
	}
	if err != nil {
		m.log.Info("cannot renew the certificate of a host", "host", by.Node, "error", err)
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	m.log.Info("renewed the certificate of a host", "host", by.Node, "until", cert.NotAfter)
	_, _ = w.Write(cert.Raw) // the caller retries if this fails
}

// gossipKeys returns the fingerprints of the gossip keys; nil if their file is unusable or gossip is not encrypted.
func (c Config) gossipKeys() []string {
	keys, err := pki.ReadGossipKeys(c.Cluster.GossipKeys)
	if err != nil {
		return nil
	}
	return keys.Fingerprints()
}

// reportGossipKeys publishes which gossip keys this host uses, so that any host can check whether a new key has reached all hosts. err is
// why the file is unusable; the previous keys then stay in effect.
func (a *Agent) reportGossipKeys(ctx context.Context, err error) {
	if err != nil {
		a.Loop.Warn(reasons.InvalidGossipKeys, err)
	}
	var remedy finding.Cause
	if a.Trust.managed {
		remedy = finding.NeedsRestart
		chans.Signal(a.Trust.reloaded) // updates the copy
	}
	keys := a.Fleet.Membership.Stats().KeyFingerprints
	_ = a.Loop.Do(ctx, func() error { // fails only when the agent stops
		a.Loop.Hosts.SetProblem(condition.GossipKeysInvalid, reasons.InvalidGossipKeys, nodes.MessageOf(err), finding.Of(nodes.MessageOf(err), remedy)...)
		if report := &a.Loop.Node.Report; !slices.Equal(report.GossipKeys, keys) {
			report.GossipKeys = keys
			a.Loop.Hosts.PublishNode(a.Loop.Node)
			a.Loop.Hosts.SaveReport()
		}
		return nil
	})
}

// gossipKeysTask loads the gossip keys at startup and whenever their file changes. It reports unusable files.
func (a *Agent) gossipKeysTask() periodicTask {
	var seen os.FileInfo
	started := false
	return periodicTask{interval: gossipKeysInterval, atStart: true, run: func(ctx context.Context) error {
		now, _ := os.Stat(a.Config.Cluster.GossipKeys) // ReloadKeys reports a missing file
		if started && file.Unchanged(seen, now) {
			return nil
		}
		started, seen = true, now
		a.reportGossipKeys(ctx, a.Fleet.Membership.ReloadKeys())
		return nil
	}}
}

// certificateTask renews self-generated certificates. It reports if the administrator's certificates expire soon or are refused.
func (m *certManager) certificateTask() periodicTask {
	return periodicTask{interval: selfRenewalInterval, atStart: true, wake: [2]<-chan struct{}{m.trust.reloaded}, run: func(ctx context.Context) error {
		if m.trust.own != "" {
			if err := m.trust.renewOwn(); err != nil {
				m.trust.warn(reasons.CertificateNotRenewed, err)
			}
			return nil
		}
		m.reportCertificates(ctx)
		reason, message := m.trust.CheckCertificates()
		m.loop.Hosts.ReportProblem(ctx, condition.CertificateProblem, reason, nodes.Shorten(message), finding.Of(nodes.Shorten(message), m.trust.remedy())...)
		return nil
	}}
}

// clockTask has the certificates checked again when the clock is set, and when this host's certificate expires. Timers notice neither.
func (m *certManager) clockTask() periodicTask {
	last := m.trust.Now().Round(0)
	return periodicTask{interval: healthInterval, run: func(context.Context) error {
		now, end := m.trust.Now().Round(0), m.trust.Identity().Certificate.Leaf.NotAfter
		if now.Sub(last).Abs() > time.Minute || now.After(end) != last.After(end) {
			chans.Signal(m.trust.reloaded)
		}
		last = now
		return nil
	}}
}

// renewalKeyTask has the certificates checked again when the renewal key changes, which may be copied after the other files.
func (m *certManager) renewalKeyTask() periodicTask {
	var seen os.FileInfo
	return periodicTask{interval: healthInterval, run: func(context.Context) error {
		now, _ := os.Stat(filepath.Join(m.cfg.API.PKI, pki.FileRenewKey)) // the check reports an unusable file
		if !file.Unchanged(seen, now) {
			chans.Signal(m.trust.reloaded)
		}
		seen = now
		return nil
	}}
}

func (a *Agent) FollowDoor() *follow.Door { return follow.NewDoor(a.Fleet, slog.New(a.audit)) }

func (a *Agent) expectAuthorities(ctx context.Context, authorities [][]byte) error {
	return a.Loop.Do(ctx, func() error { return a.Loop.Archive.ExpectAuthorities(authorities) })
}

// followTask lets a managed host follow rotations of the authority and of the gossip keys.
func (a *Agent) followTask() periodicTask {
	h := &follow.Host{
		Fleet: a.Fleet, Log: a.Log,
		ExpectAuthorities: a.expectAuthorities,
		Installed: func(ctx context.Context) {
			a.reportGossipKeys(ctx, a.Fleet.Membership.ReloadKeys())
		},
		Report: func(ctx context.Context, err error) {
			a.Loop.Hosts.ReportProblem(ctx, condition.KeysOutdated, reasons.CannotFollow, nodes.MessageOf(err))
		},
	}
	return periodicTask{interval: follow.Interval, atStart: true, run: func(ctx context.Context) error {
		a.Trust.Identity() // reloads the files that the last step has installed
		h.Step(ctx)
		return nil
	}}
}
