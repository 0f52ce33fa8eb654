//go:build hollow

package cluster

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"
	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/cluster/internal/wire"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/wellknown"
)

// Light peers for `make scale`: one process answers for thousands of hosts over real UDP, TCP and TLS. Each peer has its own certificate
// and address, but all share one roster, store and table of statuses. Only builds with the tag hollow contain this code.

const (
	// hollowPrefix begins the names of the peers. They sort after those of a lab's hosts, so a real host is the root of the tree.
	hollowPrefix = "node-"
)

// HollowConfig configures RunHollow.
type HollowConfig struct {
	Fleet string
	Dir   string // has the fleet's authority and gossip keys in pki, and gets the peers' state
	Peers int
	First netip.Addr // of the first peer; the following addresses must be local too
	// Model is the real host whose report and statuses the peers repeat. Vary adapts a status of a DaemonSet to a peer.
	Model     string
	ModelAddr netip.Addr
	Vary      func(body []byte, peer int) []byte
}

type hollowPeer struct {
	Signer
	addr     netip.Addr
	identity *pki.Identity
}

func (p *hollowPeer) gossipAddr() netip.AddrPort {
	return netip.AddrPortFrom(p.addr, wellknown.GossipPort)
}

func (p *hollowPeer) api() string { return netip.AddrPortFrom(p.addr, wellknown.APIPort).String() }

func (p *hollowPeer) auth() Authenticator {
	return Certificates(func() *pki.Identity { return p.identity })
}

func (p *hollowPeer) sign(message []byte) []byte {
	return ed25519.Sign(p.identity.Certificate.PrivateKey.(ed25519.PrivateKey), message)
}

type hollow struct {
	HollowConfig
	peers    []*hollowPeer
	byName   map[string]*hollowPeer
	byAddr   map[netip.Addr]*hollowPeer
	roster   *Roster
	store    *Store
	statuses *Statuses
	sets     replicas
}

// RunHollow serves the peers until an error occurs. It logs each handshake and each change of the roster, for the caller to count.
func RunHollow(config HollowConfig) error {
	h := &hollow{HollowConfig: config, byName: map[string]*hollowPeer{}, byAddr: map[netip.Addr]*hollowPeer{}}
	if err := h.createPeers(); err != nil {
		return fmt.Errorf("cannot create the peers: %w", err)
	}
	if err := h.openState(); err != nil {
		return fmt.Errorf("cannot open the peers' state: %w", err)
	}
	g, err := newHollowGossip(h)
	if err != nil {
		return err
	}
	api, err := tls.Listen("tcp4", fmt.Sprint(":", wellknown.APIPort), &tls.Config{
		ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: h.peers[0].identity.Authorities, GetCertificate: h.certificateFor,
	})
	if err != nil {
		return err
	}
	log.Print("listening")
	group, ctx := errgroup.WithContext(context.Background())
	group.Go(g.servePackets)
	group.Go(g.serveStreams)
	group.Go(func() error { return http.Serve(api, h) })
	group.Go(newHollowMirror(h).run)
	<-ctx.Done()
	return context.Cause(ctx)
}

func (h *hollow) createPeers() error {
	ca, err := pki.ReadAuthority(filepath.Join(h.Dir, "pki"))
	if err != nil {
		return err
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(ca.TrustedPEM())
	for addr := h.First; len(h.peers) < h.Peers; addr = addr.Next() {
		pair, err := ca.IssueHost(pki.Host{Node: fmt.Sprintf("%s%05d", hollowPrefix, len(h.peers)), Addresses: []string{addr.String()}}, time.Now())
		if err != nil {
			return err
		}
		cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
		if err != nil {
			return err
		}
		p := &hollowPeer{addr: addr, identity: &pki.Identity{Certificate: cert, Authorities: trusted}}
		p.Signer, err = signerOf(cert.Leaf)
		if err != nil {
			return err
		}
		h.peers, h.byName[p.Node], h.byAddr[addr] = append(h.peers, p), p, p
	}
	return nil
}

func (h *hollow) openState() error {
	db, err := bbolt.Open(filepath.Join(h.Dir, "hollow.db"), 0o600, &bbolt.Options{NoSync: true})
	if err != nil {
		return err
	}
	auth := h.peers[0].auth()
	h.roster, err = OpenRoster(db, h.Fleet, auth)
	if err != nil {
		return err
	}
	notices := map[string]hostNotices{}
	for _, p := range h.peers {
		n := Notice{
			Node: p.Node, By: p.Node, Entry: 1, Fingerprint: p.Fingerprint, Issued: p.Issued, At: p.gossipAddr(), API: p.api(),
			Credential: p.identity.Certificate.Leaf.Raw,
		}
		n.Signature = p.sign(n.signedMessage(h.Fleet))
		notices[p.Node] = hostNotices{n}
	}
	h.roster.applyChanges(notices)
	h.store, err = OpenStore(db, "hollow", time.Now)
	if err != nil {
		return err
	}
	h.store.SealWith(h.sealOf(h.peers[0]))
	h.statuses, err = OpenStatuses(db, h.Fleet, "hollow", auth, h.roster)
	h.sets = replicas{objectReplica{h.store}, statusReplica{h.statuses}}
	return err
}

func (h *hollow) sealOf(p *hollowPeer) *Seal {
	return &Seal{Fleet: h.Fleet, Auth: p.auth(), Permit: func(Signer, string) error { return nil }}
}

func (h *hollow) certificateFor(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	p := h.byName[hello.ServerName]
	if p == nil {
		return nil, fmt.Errorf("there is no peer %q", hello.ServerName)
	}
	log.Print("handshake")
	return &p.identity.Certificate, nil
}

func (h *hollow) mergeNotices(b []byte) error {
	notices, _, err := decodeNotices(b)
	changed, _, failed := h.roster.Merge(notices)
	for _, n := range changed {
		log.Printf("notice: %s is %s", n.Node, n.State)
		h.statuses.refreshTree(slices.Values([]string{n.Node}))
	}
	return errors.Join(err, failed)
}

// ServeHTTP answers the requests that real hosts send to a peer.
func (h *hollow) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if strings.HasSuffix(req.URL.Path, "/events") {
		_, _ = io.WriteString(w, `{"kind":"EventList","apiVersion":"v1","metadata":{"resourceVersion":"1"},"items":[]}`)
		return
	}
	answer, err := h.answer(req)
	if err != nil {
		log.Printf("cannot answer %s: %v", req.URL.Path, err)
		writeError(w, err, http.StatusBadRequest)
		return
	}
	answer = compressFor(req, w.Header(), answer)
	if len(answer) > maxInline {
		log.Printf("sent to %s: %d bytes of %s", req.TLS.PeerCertificates[0].Subject.CommonName, len(answer), req.URL.Path)
	}
	writeResponse(w, answer)
}

func (h *hollow) answer(req *http.Request) ([]byte, error) {
	from, err := signerOf(req.TLS.PeerCertificates[0])
	body, unread := io.ReadAll(req.Body)
	if err = errors.Join(err, unread); err != nil {
		return nil, err
	}
	switch req.URL.Path {
	case pathPush:
		return nil, h.receivePush(from.Node, body)
	case pathNotices:
		return nil, h.mergeNotices(body)
	case pathCompare, pathBuckets, pathItems, pathFetch, pathRoster, pathOrphans:
		r := &Replication{replicationEnv: replicationEnv{config: ReplicationConfig{Store: h.store}, roster: h.roster, sets: h.sets}}
		return r.dispatchRequest(from, req.URL.Path, body)
	}
	return nil, errors.New("light peers do not serve this path")
}

// receivePush merges the records of real hosts. Those of the peers only come back.
func (h *hollow) receivePush(from string, body []byte) error {
	records, err := wire.DecodeRecords((&wire.Reader{Rest: body}).Bytes(), setCount)
	for set := range h.sets {
		h.sets[set].merge(from, slices.DeleteFunc(slices.Clone(records), func(r wire.Record) bool {
			return int(r.Set) != set || strings.Contains(r.Key, hollowPrefix)
		}), maxForged)
	}
	return err
}

// peerAt returns the peer that has accepted a connection.
func (h *hollow) peerAt(c net.Conn) *hollowPeer {
	return h.byAddr[c.LocalAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()]
}
