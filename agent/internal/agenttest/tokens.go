package agenttest

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
)

// TokenFleet is a fleet whose doors admit hosts.
type TokenFleet struct {
	*Fleet
	Dir      string // of the authority
	Nat      *clustertest.Host
	AuditLog AuditBuffer
}

// AuditBuffer collects the audit log of several hosts.
type AuditBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *AuditBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

// Count returns the number of lines that have all parts.
func (b *AuditBuffer) Count(parts ...string) (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for line := range strings.Lines(b.text.String()) {
		if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) }) {
			n++
		}
	}
	return n
}

// WithTokenFleet runs a test with a TokenFleet that has some doors.
func WithTokenFleet(t *testing.T, doors int, test func(t *testing.T, f *TokenFleet)) {
	WithFleet(t, 0, func(t *testing.T, fleet *Fleet) {
		f := &TokenFleet{Fleet: fleet, Dir: t.TempDir(), Nat: fleet.Net.Host("nat")}
		f.Audit = slog.New(slog.NewTextHandler(&f.AuditLog, nil))
		_, gossip, err := pki.InitFleet(f.Dir, "picket", fleetlevel.Known, time.Now())
		f.Must(err)
		_, _, err = pki.MakeAdmittingRenewer(f.Dir, pki.RenewerValidity, false, time.Now().Add(-pki.DefaultValidity))
		f.Must(err)
		f.Authority, err = pki.ReadAuthority(f.Dir)
		f.Must(err)
		for i := range doors {
			name := fmt.Sprintf("host-%02d", i+1)
			pair, err := f.Authority.IssueHost(pki.Host{Node: name, Door: true, Addresses: []string{"doors.lan"}}, time.Now())
			f.Must(err)
			f.Install(name, &join.Result{Kit: pki.HostKit{CA: f.Authority.TrustedPEM(), Pair: pair, Gossip: gossip}, RenewKey: f.RenewKey()})
		}
		test(t, f)
	})
}

func (f *TokenFleet) RenewKey() []byte {
	return []byte(ReadText(f.T, filepath.Join(f.Dir, pki.FileRenewKey)))
}

// Install starts a host with an empty disk, and waits until all hosts are ready.
func (f *TokenFleet) Install(name string, r *join.Result) *FleetHost {
	f.T.Helper()
	h := f.Prepare(name, false)
	f.Must(r.Kit.Write(h.Config.API.PKI, true))
	if r.RenewKey != nil {
		f.Must(os.WriteFile(filepath.Join(h.Config.API.PKI, pki.FileRenewKey), r.RenewKey, 0o600))
	}
	if r.Seeds != nil {
		h.Config.Cluster.Join = r.Seeds
	}
	h.Config.Cluster.GossipKeys = filepath.Join(h.Config.API.PKI, pki.FileGossipKeys)
	f.Hosts = append(f.Hosts, h)
	h.Boot()
	f.Within(2*time.Minute, "all are ready", f.AllReady)
	time.Sleep(2 * time.Second)
	return h
}

func (f *TokenFleet) Info() join.Info {
	f.T.Helper()
	info, err := f.Up()[0].Loop.Admission.JoinInfo(f.T.Context())
	f.Must(err)
	return info.(join.Info)
}

// Token creates a token that is valid for an hour.
func (f *TokenFleet) Token(host string, changes ...func(join.Token, *join.Grant)) join.Token {
	f.T.Helper()
	t, err := join.NewToken(f.Info(), host, time.Now().Add(time.Hour))
	f.Must(err)
	g := join.NewGrant(t, time.Now())
	for _, change := range changes {
		change(t, &g)
	}
	secret, err := g.Secret()
	f.Must(err)
	_, err = f.Up()[0].Write(cache.Write{Resource: objects.ResourceSecrets, Namespace: secret.Namespace, Name: secret.Name, Object: secret, Create: true})
	f.Must(err)
	time.Sleep(time.Second)
	return t
}

// ReinstallGrant lets a token take the name of an existing host.
func ReinstallGrant(_ join.Token, g *join.Grant) { g.Reinstall = true }

func (f *TokenFleet) DoorGrant(t join.Token, g *join.Grant) {
	pair, err := f.Authority.IssueHost(pki.Host{Node: t.Host, Door: true}, time.Now())
	f.Must(err)
	g.SealDoor(t, pair, f.RenewKey())
}

// NewHostKey returns the key of a host that wants to join.
func NewHostKey() ed25519.PrivateKey {
	_, key, _ := ed25519.GenerateKey(nil)
	return key
}

// Enroll asks for a name. All requests come from one address, as behind NAT.
func (f *TokenFleet) Enroll(t join.Token, name string, key ed25519.PrivateKey) (*join.Result, error) {
	return join.Enroll(f.T.Context(), t, name, key, join.Options{Dial: f.Nat.Dial})
}

func (f *TokenFleet) Join(t join.Token, name string) *FleetHost {
	f.T.Helper()
	r, err := f.Enroll(t, name, NewHostKey())
	f.Must(err)
	return f.Install(name, r)
}

// LeafOf returns the certificate that a successful Enroll has issued.
func (f *TokenFleet) LeafOf(r *join.Result, err error) *x509.Certificate {
	f.T.Helper()
	f.Must(err)
	cert, err := r.Kit.Pair.Leaf()
	f.Must(err)
	return cert
}
