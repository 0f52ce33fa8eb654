// Package follow lets managed hosts (pki.IsManaged) follow a rotation of the authority and of the gossip keys.
//
// The administrator stores a pki.Delivery in a Secret. Every host sees the Secret's version change, and asks a door over mutual TLS for its
// part. A host that has missed a rotation of the authority cannot use mutual TLS. It proves to a door that it has the key with which it is
// in the roster, and gets only public data that it verifies itself: the signed changes of ca.crt, and a certificate for that key.
package follow

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/route"
)

// PathKeys is where a host asks a door over mutual TLS.
const PathKeys = cluster.PeerPath + "keys"

const (
	maxRequest = 4 << 10
	maxUpdate  = 2 << 20
)

var secretKey = objects.Key(manifest.Ref{Kind: manifest.KindSecret, Namespace: pki.DeliveryNamespace, Name: pki.DeliveryName})

// update is one host's part of a delivery. It is empty if nothing was delivered.
type update struct {
	Changes     []pki.AuthorityChange `json:"changes,omitempty"`
	Certificate []byte                `json:"certificate,omitempty"`

	// These fields are sent over mutual TLS only.
	Version     cluster.Version `json:"version,omitzero"` // of the Secret
	Time        time.Time       `json:"time,omitzero"`
	Authorities [][]byte        `json:"authorities,omitempty"`
	GossipKeys  []byte          `json:"gossipKeys,omitempty"`
}

// returnRequest comes from a host that cannot use mutual TLS. Signature signs the returnChallenge.
type returnRequest struct {
	Node      string `json:"node"`
	Signature []byte `json:"signature"`
}

// returnChallenge returns a message that is valid for one TLS connection only, so that a signature cannot be replayed or relayed.
func returnChallenge(state *tls.ConnectionState, node string) ([]byte, error) {
	const label = "EXPORTER-picket-return"
	material, err := state.ExportKeyingMaterial(label, []byte(node), 32)
	return append([]byte(label+"\x00"), material...), err
}

// Door answers the hosts that follow. A door does so even if its own files are not managed.
type Door struct {
	fleet *fleet.Connection
	audit *slog.Logger
	// refusals limits the refused requests that get an explanation and a line in the audit log.
	refusals *rate.Limiter
}

// NewDoor returns a Door that records new certificates and refused returns in audit.
func NewDoor(f *fleet.Connection, audit *slog.Logger) *Door {
	return &Door{fleet: f, audit: audit, refusals: rate.NewLimiter(1, 20)}
}

// readDelivery returns the delivery in this door's store and the Secret's version. The delivery is nil if there is none.
func readDelivery(f *fleet.Connection) (*pki.Delivery, cluster.Version, error) {
	o, ok := f.Store.Get(secretKey)
	switch {
	case !f.SelfIsDoor():
		return nil, o.Version, fmt.Errorf("%s is not a door", f.Settings.Node)
	case !ok || o.Deleted:
		return nil, o.Version, nil
	case o.Withheld:
		return nil, o.Version, fmt.Errorf("%s has not received the keys yet", f.Settings.Node)
	}
	var d pki.Delivery
	object, _, err := objects.Read(o)
	if secret, ok := object.(*corev1.Secret); ok {
		err = json.Unmarshal(secret.Data[pki.DeliveryKey], &d)
	}
	if err == nil {
		err = checkNotOlder(f, d.Time)
	}
	if err == nil && !d.Reaches(f.Identity().Trusted()) { // such as one from the backup of another fleet
		err = fmt.Errorf("it does not match the CA bundle of %s", f.Settings.Node)
	}
	if err != nil {
		return nil, o.Version, fmt.Errorf("cannot use the Secret %s/%s: %w: run picket pki deliver", pki.DeliveryNamespace, pki.DeliveryName, err)
	}
	return &d, o.Version, nil
}

// updateFor returns the update for the host of a certificate, and the delivery that it is a part of.
func updateFor(f *fleet.Connection, cert *x509.Certificate) (update, *pki.Delivery, error) {
	d, version, err := readDelivery(f)
	if d == nil {
		return update{Version: version}, nil, err
	}
	u := update{Changes: d.Changes, Version: version, Time: d.Time, Authorities: d.Authorities, GossipKeys: d.GossipKeys}
	u.Certificate, err = d.CertificateFor(cert, time.Now())
	return u, d, err
}

// ServeKeys answers a host that has authenticated with the certificate that the roster has.
func (d *Door) ServeKeys(w http.ResponseWriter, r *http.Request) {
	d.fleet.CatchUp.Wait(r.Context(), cluster.UpToDate) // the host may have been deleted
	node, err := d.fleet.CallerOf(r)
	if err == nil {
		err = fleet.CheckAnnounced(d.fleet.Roster, r.TLS.VerifiedChains[0][0])
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	u, _, err := updateFor(d.fleet, r.TLS.VerifiedChains[0][0])
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	d.send(w, r, node, u)
}

// ServeReturn answers a host that has missed a rotation of the authority. The caller has no certificate.
func (d *Door) ServeReturn(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Connection", "close")
	var u update
	node, cert, err := d.authenticate(w, r)
	if err == nil {
		u, _, err = updateFor(d.fleet, cert)
	}
	switch {
	case err == nil:
		d.send(w, r, node, update{Changes: u.Changes, Certificate: u.Certificate})
	case d.refusals.Allow():
		d.audit.Info("audit", "verb", "post", "path", route.Return, "host", fmt.Sprintf("%.64s", node), "from", r.RemoteAddr, "code", http.StatusForbidden, "error", err.Error())
		http.Error(w, err.Error(), http.StatusForbidden)
	default:
		http.Error(w, "too many rejected requests; try again later", http.StatusTooManyRequests)
	}
}

var errUnknownHost = errors.New("the fleet has no host with this name and key: join again with a new token")

// authenticate returns the certificate in the roster whose key has signed a returnRequest.
func (d *Door) authenticate(w http.ResponseWriter, r *http.Request) (node string, cert *x509.Certificate, err error) {
	var req returnRequest
	if r.Method != http.MethodPost || r.TLS == nil || json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequest)).Decode(&req) != nil {
		return "", nil, errors.New("only the agents of other hosts may use this endpoint")
	}
	challenge, err := returnChallenge(r.TLS, req.Node)
	cert = d.fleet.Roster.Certificate(req.Node)
	if err != nil || cert == nil {
		return req.Node, nil, errUnknownHost
	}
	if key, ok := cert.PublicKey.(ed25519.PublicKey); !ok || !ed25519.Verify(key, challenge, req.Signature) {
		return req.Node, nil, errUnknownHost
	}
	d.fleet.CatchUp.Wait(r.Context(), cluster.UpToDate)
	if d.fleet.Roster.Refused(req.Node, pki.Issued(cert)) {
		return req.Node, nil, fmt.Errorf("%s was deleted from the fleet; to let it rejoin, run: picket admit %[1]s", req.Node)
	}
	return req.Node, cert, nil
}

func (d *Door) send(w http.ResponseWriter, r *http.Request, node string, u update) {
	if u.Certificate != nil {
		d.audit.Info("audit", "verb", "post", "path", r.URL.Path, "host", node, "from", r.RemoteAddr, "code", http.StatusOK, "certificate", "reissued")
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(u) // the host retries
}
