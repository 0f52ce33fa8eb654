package agent

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"go.etcd.io/bbolt"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
)

const (
	// syncTimeout is how long a starting host waits for data of other hosts before it reads its manifests directory.
	syncTimeout = 10 * time.Second
	// keysEvery is how often the file of gossip keys is checked for changes.
	keysEvery = 10 * time.Second
	// announceTimeout is how long a leaving host may take to announce it.
	announceTimeout = 5 * time.Second
)

// fleet connects this host to the fleet. It has the data that hosts share (store, roster, statuses) and, after join, the membership
// and the replication. The loop reads from it which hosts there are, and hands it what other hosts must receive; these calls never
// wait for the network.
type fleet struct {
	settings fleetSettings
	log      *slog.Logger
	identity func() *pki.Identity
	db       *bbolt.DB
	auth     cluster.Authenticator
	store    *cluster.Store
	roster   *cluster.Roster
	statuses *cluster.Statuses
	level    atomic.Uint32 // the fleet level, for any goroutine
	needs    needs
	grants   func(node, key string) bool // set by the loop before join

	// wire replaces the network in tests. A nil field means the real one.
	wire struct {
		transport memberlist.NodeAwareTransport
		dial      func(ctx context.Context, network, address string) (net.Conn, error)
	}

	// Nil until join.
	membership  *cluster.Membership
	peers       *cluster.Peers
	replication *cluster.Replication
}

// fleetSettings are the parts of the agent's configuration that the owners of its state need.
type fleetSettings struct {
	node, name     string // of this host and of its fleet
	nameConfigured bool   // name is the value of cluster.name
	nameIgnored    error  // why cluster.name is not in effect; nil if it is
	version        string // of picketd
	seeksOthers    bool   // cluster.join lists other hosts
	gossip         cluster.GossipConfig
	reapAfter      time.Duration
	stateKeys      stateKeys // encrypt the contents of Secrets and ConfigMaps in the state file

	configFile, dataDir, pkiDir, stateKeyFile, cniConf string
}

// openFleet opens the connection to the fleet of a configuration.
func openFleet(cfg Config, log *slog.Logger, db *bbolt.DB, identity func() *pki.Identity, now func() time.Time) (*fleet, error) {
	c := cfg.Cluster
	keys := c.GossipKeys
	if _, err := os.Stat(keys); keys != "" && errors.Is(err, os.ErrNotExist) && !cfg.inFleet(exists) {
		keys = "" // CheckFiles refuses a missing file if the host is to join others
	}
	return openConnection(fleetSettings{
		node: cfg.Node.Name, name: c.Name, nameConfigured: cfg.configuredFleet == c.Name, nameIgnored: cfg.fleetKept(),
		version: cfg.Version, seeksOthers: cfg.seeksOthers(), reapAfter: c.ReapAfter, stateKeys: cfg.findStateKeys(now()),
		gossip:     cluster.GossipConfig{Bind: c.Bind, Advertise: cfg.gossipAddress(), Profile: c.Profile, Join: c.Join, KeyFile: keys},
		configFile: cfg.File, dataDir: cfg.DataDir, pkiDir: cfg.API.PKI, stateKeyFile: cfg.ownStateKey(), cniConf: cfg.Runtime.CNIConf,
	}, log, db, identity, now)
}

// openConnection reads what this host has stored of the fleet. It does not contact other hosts yet.
func openConnection(s fleetSettings, log *slog.Logger, db *bbolt.DB, identity func() *pki.Identity, now func() time.Time) (*fleet, error) {
	f := &fleet{settings: s, log: log, db: db, identity: identity}
	auth := cluster.Certificates(identity)
	f.auth = auth
	var err error
	if f.roster, err = cluster.OpenRoster(db, s.name, auth); err != nil {
		return nil, err
	}
	f.roster.RefuseSigners(f.refuseNotices)
	if f.store, err = cluster.OpenStore(db, s.node, now); err != nil {
		return nil, err
	}
	if o, ok := f.store.Get(objects.LevelKey); ok {
		f.level.Store(uint32(objects.LevelOf(o)))
	}
	f.store.SealWith(&cluster.Seal{Fleet: s.name, Auth: auth, Permit: checkPermitted, Revoked: func(node string, issued int64) bool {
		return f.roster.Refused(node, time.Unix(issued, 0))
	}, Refuse: f.refuseSigner})
	f.store.KeepPrivate(f.privacy())
	if err := f.store.Decrypt(f.settings.stateKeys.keys...); err != nil {
		return nil, err
	}
	f.store.ForgetWhen(f.isVoid)
	f.store.ApplyUnsaved(withdrawsAccess)
	if err := f.store.Trace(isMergeable); err != nil {
		return nil, fmt.Errorf("cannot read the replaced versions of objects in %s: %w", db.Path(), err)
	}
	if f.statuses, err = cluster.OpenStatuses(db, s.name, s.node, auth, f.roster); err != nil {
		return nil, err
	}
	f.statuses.SignTogether(func() bool { return f.level.Load() >= fleetlevel.Joint })
	return f, nil
}

// checkPermitted returns an error if a host may not write an object. Only the host itself writes its nodes.Report; only doors write everything
// else.
func checkPermitted(by cluster.Signer, key string) error {
	owner, own := nodes.OfKey(key)
	switch {
	case own && owner != by.Node:
		return &cluster.NotPermittedError{Reason: fmt.Sprintf("what %s says of itself is not for %s to write", owner, by.Node)}
	case !own && !by.Door:
		return &cluster.NotPermittedError{Reason: by.Node + " is no door: its certificate was made with --door=false; apply through another host"}
	}
	return nil
}

// join starts gossip and replication. A host that finds no other is a fleet of one.
func (f *fleet) join(api string) error {
	s := f.settings
	s.gossip.Transport = f.wire.transport
	var err error
	f.membership, err = cluster.StartMembership(cluster.MembershipConfig{
		Node: s.node, Fleet: s.name, API: api, ReapAfter: s.reapAfter, DB: f.db, Roster: f.roster, Log: f.log, Gossip: s.gossip,
	})
	if err != nil {
		return err
	}
	f.peers = cluster.NewPeers(cluster.PeersConfig{
		Identity: f.identity, Roster: f.roster, Address: f.membership.API, Heard: f.membership.Heard, Dial: f.wire.dial,
	})
	f.replication = cluster.StartReplication(cluster.ReplicationConfig{
		Node: f.settings.node, Store: f.store, Statuses: f.statuses, Membership: f.membership, Peers: f.peers, Log: f.log,
	})
	f.replication.FetchContents() // those that cannot be decrypted here
	return nil
}

// close stops gossip without announcing it; other hosts mark this host failed unless leave was called.
func (f *fleet) close() error {
	if f.membership == nil {
		return nil
	}
	f.replication.Close()
	return f.membership.Close()
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// isAlone reports whether this host knows no other host and looks for none.
func (f *fleet) isAlone() bool {
	return !f.settings.seeksOthers && len(f.roster.All()) <= 1
}

// changes returns a channel that receives a value when members may have changed; nil before join.
func (f *fleet) changes() <-chan struct{} {
	if f.membership == nil {
		return nil
	}
	return f.membership.Changes()
}

// members returns all hosts that are in the roster or were found by gossip.
func (f *fleet) members() cluster.Snapshot {
	if f.membership == nil {
		return cluster.Snapshot{Self: f.settings.node}
	}
	return f.membership.Snapshot()
}

// roundTrips returns the times to other hosts that gossip has measured.
func (f *fleet) roundTrips() map[string]time.Duration {
	times := map[string]time.Duration{}
	for _, m := range f.members().Members {
		if m.RTT > 0 {
			times[m.Node] = m.RTT
		}
	}
	return times
}

// standings returns the states of all hosts, and the version of the roster that they come from. Before join they are those saved
// earlier; a host that has never joined is a fleet of one.
func (f *fleet) standings() (version uint64, list []cluster.Standing) {
	version = f.roster.Version() // first: a change in between must not count as read
	if list = f.roster.All(); f.membership == nil && len(list) == 0 {
		list = []cluster.Standing{{Node: f.settings.node, Entry: 1}}
	}
	return version, list
}

// quietHosts returns the hosts that are alive but have given no sign of life for too long, see quietAfter.
func (f *fleet) quietHosts() map[string]bool {
	if f.membership == nil {
		return nil
	}
	return f.membership.Quiet(quietAfter)
}

// pingThen pings a host and calls then if it answers.
func (f *fleet) pingThen(node string, then func()) {
	if f.membership != nil {
		f.membership.Ask(node, then)
	}
}

// ping pings a host, and reports whether it answers.
func (f *fleet) ping(node string) bool {
	if f.membership == nil {
		return false
	}
	_, err := f.membership.Ping(node)
	return err == nil
}

// bumpEntry gives this host an entry in the roster that is higher than all known ones.
func (f *fleet) bumpEntry() error {
	if f.membership == nil {
		return errors.New("this host is not in a fleet")
	}
	return f.membership.Raise()
}

// isSynced reports whether this host has fetched what it lacked from another one. It is true if there is no other host.
func (f *fleet) isSynced() bool {
	if f.replication == nil || f.isAlone() {
		return true
	}
	select {
	case <-f.replication.Synced():
		return true
	default:
		return false
	}
}

// send sends stored objects to the other hosts.
func (f *fleet) send(objects []cluster.Object) {
	if f.replication != nil {
		f.replication.Tell(objects)
	}
}

// setStatus sets this host's status of a unit; nil withdraws it. All hosts receive it eventually; those in waiting get it directly. An
// error has been logged already.
func (f *fleet) setStatus(unit string, body []byte, waiting ...string) error {
	said, changed, err := f.statuses.Say(unit, body)
	switch {
	case err != nil:
		f.log.Error("other hosts do not hear how this one stands", "unit", unit, "error", err)
	case changed && f.replication != nil:
		f.replication.TellStatus(said, waiting...)
	}
	return err
}

// selfIsDoor reports whether this host may write objects and forward users' calls.
func (f *fleet) selfIsDoor() bool { return f.identity().Door() }

// isDoor reports whether a host is a door, by its newest certificate.
func (f *fleet) isDoor(node string) bool {
	if node == f.settings.node {
		return f.selfIsDoor()
	}
	return f.roster.IsDoor(node)
}

// isDeleted reports whether this host was deleted from the fleet.
func (f *fleet) isDeleted() bool {
	s, ok := f.roster.Standing(f.settings.node)
	return ok && s.State == cluster.RosterDeleted
}

// deleteHost deletes another host from the fleet. The deletion is in effect when it returns, even if it cannot be saved.
func (f *fleet) deleteHost(node string) error {
	if f.membership == nil {
		return errors.New("this host is not in a fleet")
	}
	return f.membership.Delete(node)
}

// fetchContents asks other hosts for the contents that this one needs and does not have.
func (f *fleet) fetchContents() {
	if f.replication != nil {
		f.replication.FetchContents()
	}
}

// waitSynced waits until this host has fetched what it lacked from another one, at most for syncTimeout. It reports whether it has.
func (f *fleet) waitSynced(ctx context.Context) (complete bool) {
	if f.replication == nil || f.isAlone() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	select {
	case <-f.replication.Synced():
		return f.replication.Complete(ctx)
	case <-ctx.Done():
		return false
	}
}

// gossipKeysJob loads the file of gossip keys at the start and after every change. It reports files that it cannot use.
func (a *Agent) gossipKeysJob() job {
	var seen os.FileInfo
	started := false
	return job{every: keysEvery, first: true, run: func(ctx context.Context) error {
		now, _ := os.Stat(a.cfg.Cluster.GossipKeys) // ReloadKeys reports a missing file
		same := now == nil && seen == nil || now != nil && seen != nil && os.SameFile(seen, now) && seen.ModTime().Equal(now.ModTime()) && seen.Size() == now.Size() && seen.Mode() == now.Mode()
		if started && same {
			return nil
		}
		started, seen = true, now
		a.reportGossipKeys(ctx, a.fleet.membership.ReloadKeys())
		return nil
	}}
}

// The methods below implement api.Fleet.

// Peer returns the host that a certificate belongs to, and whether it is a door.
func (f *fleet) Peer(cert *x509.Certificate) (node string, door bool, err error) {
	by, err := f.peers.Caller(cert)
	return by.Node, by.Door, err
}

// Transport returns a transport to another host's API.
func (f *fleet) Transport(node string) (http.RoundTripper, error) { return f.peers.Transport(node) }

// Admit lets a deleted host return to the fleet.
func (f *fleet) Admit(_ context.Context, node string) error {
	switch s, ok := f.roster.Standing(node); {
	case !ok:
		return apierrors.NewNotFound(nodes.Resource, node)
	case s.State != cluster.RosterDeleted:
		return apierrors.NewBadRequest(fmt.Sprintf("%s was not deleted: its state is %s", node, s.State))
	}
	return f.membership.Admit(node)
}

// leave announces that this host leaves the fleet.
func (f *fleet) leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	return f.membership.Leave(ctx)
}

// metricsSnapshot returns nil before join.
func (f *fleet) metricsSnapshot() *metrics.Fleet {
	if f.membership == nil {
		return nil
	}
	return &metrics.Fleet{Hosts: f.membership.Snapshot(), Membership: f.membership.Stats(), Replication: f.replication.Stats()}
}
