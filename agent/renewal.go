package agent

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
)

// The fleet renews the certificates of its hosts if some of them have the key of a renewing authority (pki.Renewer). A host asks one of
// those when its certificate is due, and keeps the administrator's files as they are: see pki.ReadRenewedIdentity.

const (
	// askEvery is how often a host checks whether its certificate is due, and asks again after a failure.
	askEvery = 10 * time.Minute
	// renewWithin bounds one request.
	renewWithin = 10 * time.Second
)

// renewedCert returns the path of this host's renewed certificate.
func (c Config) renewedCert() string { return filepath.Join(c.DataDir, "renewed.crt") }

// certificates returns what this host reports of its certificates; nothing if it made them itself.
func (c Config) certificates(id *pki.Identity) nodes.Certificates {
	if !exists(c.hostCert()) {
		return nodes.Certificates{}
	}
	report := nodes.Certificates{Authorities: id.Trusted(), By: id.CertifiedBy()}
	if r, err := pki.ReadRenewer(c.API.PKI); err == nil {
		report.Renews = r.Fingerprint()
	}
	return report
}

// reportCertificates tells all hosts which certificates this one uses.
func (a *Agent) reportCertificates(ctx context.Context) {
	now := a.cfg.certificates(a.trust.identity())
	_ = a.loop.do(ctx, func() error { // fails when the agent ends
		if report := &a.loop.node.Report; !reflect.DeepEqual(report.Certificates, now) {
			report.Certificates = now
			a.loop.publishNode(a.loop.node)
			a.loop.saveReport()
		}
		return nil
	})
}

// renewalJob has this host's certificate renewed when it is due.
func (a *Agent) renewalJob() job {
	return job{every: askEvery, first: true, run: func(ctx context.Context) error {
		if a.trust.own != "" {
			return nil
		}
		a.reportCertificates(ctx)
		doors, err := a.renewers(ctx)
		id, now := a.trust.identity(), a.trust.now()
		if leaf := id.Certificate.Leaf; len(doors) > 0 && !now.Before(pki.RenewalDue(leaf)) && now.Before(leaf.NotAfter) {
			err = a.askRenewal(ctx, id, doors[rand.N(len(doors))])
		}
		if ctx.Err() == nil {
			a.trust.setRenewal(len(doors) > 0, err)
		}
		return nil
	}}
}

// askRenewal has one of the hosts that can do it renew this host's certificate, and keeps the answer.
func (a *Agent) askRenewal(ctx context.Context, id *pki.Identity, door string) error {
	ctx, cancel := context.WithTimeout(ctx, renewWithin)
	defer cancel()
	var cert *x509.Certificate
	var err error
	if door == a.cfg.Node.Name {
		cert, err = a.renew(ctx, id.Certificate.Leaf)
	} else {
		var answer []byte
		if answer, err = a.fleet.peers.AskRenewal(ctx, door); err == nil {
			cert, err = x509.ParseCertificate(answer)
		}
	}
	if err == nil {
		err = id.CanRenew(cert, a.trust.now())
	}
	if err == nil {
		err = pki.KeepRenewed(a.cfg.renewedCert(), cert)
	}
	if err != nil {
		a.log.Warn("this host's certificate is not renewed yet", "by", door, "error", err)
		return fmt.Errorf("%s does not renew it: %w", door, err)
	}
	a.log.Info("this host's certificate was renewed", "by", door, "until", cert.NotAfter)
	return nil
}

// renewers returns the hosts that can renew certificates now; none and no error if the fleet has none.
func (a *Agent) renewers(ctx context.Context) (doors []string, err error) {
	failed := a.loop.do(ctx, func() error {
		doors, err = a.loop.findRenewers()
		return nil
	})
	return doors, cmp.Or(failed, err)
}

func (l *loop) findRenewers() (doors []string, err error) {
	trusted := map[string]error{}
	for name, n := range l.nodes {
		by := n.Report.Certificates.Renews
		if by == "" || n != l.node && !(l.inFleet(name) && l.members[name].Alive) {
			continue
		}
		if _, asked := trusted[by]; !asked {
			trusted[by] = l.trustedByAll(by)
		}
		if trusted[by] == nil {
			doors = append(doors, name)
		} else {
			err = trusted[by]
		}
	}
	if len(doors) > 0 {
		err = nil
	}
	return doors, err
}

// trustedByAll returns an error while hosts of the fleet do not trust an authority: they would refuse what it signs. Hosts that are down count.
func (l *loop) trustedByAll(authority string) error {
	if l.level < fleetlevel.Guarded {
		return fmt.Errorf("certificates are renewed when the fleet is at level %d of formats, see picket status", fleetlevel.Guarded)
	}
	var missing []string
	for name, n := range l.nodes {
		if l.inFleet(name) && !slices.Contains(n.Report.Certificates.Authorities, authority) {
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	slices.Sort(missing)
	return fmt.Errorf("authority %s, which renews certificates, is not in %s of %s: copy the fleet's %[2]s there, or take out hosts that are gone with picket delete node",
		authority, pki.FileCA, daemonset.Named(missing))
}

// renew renews a certificate if this host has the key for that, and all hosts would accept the result.
func (a *Agent) renew(ctx context.Context, cert *x509.Certificate) (*x509.Certificate, error) {
	r, err := pki.ReadRenewer(a.cfg.API.PKI)
	if err != nil {
		return nil, err
	}
	err = a.loop.do(ctx, func() error { return a.loop.trustedByAll(r.Fingerprint()) })
	if err != nil {
		return nil, err
	}
	return r.Renew(cert, a.trust.now())
}

// peerHandler answers the agents of other hosts.
func (a *Agent) peerHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle(cluster.PeerPath, a.fleet.replication)
	mux.HandleFunc("POST "+cluster.PathRenew, a.serveRenewal)
	a.images.Handle(mux)
	return mux
}

// serveRenewal renews the certificate of the connection.
func (a *Agent) serveRenewal(w http.ResponseWriter, r *http.Request) {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		http.Error(w, "this is for other hosts' agents", http.StatusForbidden)
		return
	}
	cert := r.TLS.VerifiedChains[0][0]
	by, err := a.fleet.peers.Caller(cert) // refuses hosts that were deleted
	if err == nil {
		cert, err = a.renew(r.Context(), cert)
	}
	if err != nil {
		a.log.Info("a certificate is not renewed", "host", by.Node, "error", err)
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	a.log.Info("renewed the certificate of a host", "host", by.Node, "until", cert.NotAfter)
	_, _ = w.Write(cert.Raw) // a host that does not get it asks again
}
