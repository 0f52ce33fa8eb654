// Package fleet connects this host to its fleet: it opens the data that hosts share, starts gossip and replication, and decides which
// certificates are accepted and which host may get which Secret. It does not use the agent's loop.
package fleet

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"go.etcd.io/bbolt"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/history"
)

// announceTimeout is how long a leaving host may take to announce it.
const announceTimeout = 5 * time.Second

// Connection connects this host to the fleet. It holds the shared data (store, roster, statuses) and, after Join, the membership and the
// replication. The calls that the agent's loop makes to read hosts and to send changes never wait for the network.
type Connection struct {
	Settings Settings
	log      *slog.Logger
	Identity func() *pki.Identity
	DB       *bbolt.DB
	now      func() time.Time // the clock of Store
	auth     cluster.Authenticator
	Store    *cluster.Store
	Roster   *cluster.Roster
	Statuses *cluster.Statuses
	level    atomic.Uint32 // see Level
	// Needs holds the keys of the ConfigMaps and Secrets that this host's pods reference. It is nil until the loop has computed them; until
	// then the host keeps the contents that it has.
	Needs  atomic.Pointer[map[string]Need]
	Grants func(node, key string) bool // set by the loop before Join
	// IsUsedHere is Grants.IsUsedHere. The loop sets it with Grants.
	IsUsedHere func(objects.Snapshot) bool

	// Wire replaces the network in tests. A nil field means the real one.
	Wire struct {
		Transport memberlist.NodeAwareTransport
		Dial      func(ctx context.Context, network, address string) (net.Conn, error)
	}

	// Nil until Join.
	Membership  *cluster.Membership
	Peers       *cluster.Peers
	Replication *cluster.Replication
	CatchUp     *cluster.CatchUp // has all guarantees while it is nil

	releaseWithdrawals func() ([]cluster.Status, error)

	// LastChange is the highest serial number of the stored changes of DaemonSets. The loop sets it.
	LastChange atomic.Uint64
}

// Settings are the parts of the agent's configuration that the owners of its state need.
type Settings struct {
	Node, Name     string // of this host and of its fleet
	NameConfigured bool   // Name is the value of cluster.name
	NameIgnored    error  // why cluster.name is not in effect; nil if it is
	Version        string // of picketd
	SeeksOthers    bool   // cluster.join lists other hosts
	Gossip         cluster.GossipConfig
	ReapAfter      time.Duration
	StateKeys      StateKeys // encrypt the contents of Secrets and ConfigMaps in the state file

	ConfigFile, DataDir, PKIDir, StateKeyFile, CniConf string
}

// Open reads the fleet's data from the state file. It does not contact other hosts yet.
func Open(s Settings, log *slog.Logger, db *bbolt.DB, identity func() *pki.Identity, now func() time.Time) (*Connection, error) {
	f := &Connection{Settings: s, log: log, DB: db, Identity: identity, auth: cluster.Certificates(identity)}
	var err error
	f.Roster, err = cluster.OpenRoster(db, s.Name, f.auth)
	if err != nil {
		return nil, err
	}
	f.Roster.RefuseSigners(f.refuseNotices)
	f.Store, err = cluster.OpenStore(db, s.Node, now)
	if err != nil {
		return nil, err
	}
	if o, ok := f.Store.Get(objects.LevelKey); ok {
		f.RaiseLevel(objects.LevelOf(o))
	}
	if err := f.Roster.ForgetExpired(); err != nil {
		log.Error("cannot remove expired ephemeral hosts", "error", err) // the membership tries again
	}
	f.Store.SealWith(&cluster.Seal{Fleet: s.Name, Auth: f.auth, Permit: CheckPermitted, Revoked: func(node string, issued int64) bool {
		return f.Roster.Refused(node, time.Unix(issued, 0))
	}, Refuse: f.RefuseSigner})
	f.Store.KeepPrivate(f.privacyRules())
	if err := f.Store.Decrypt(f.Settings.StateKeys.Keys...); err != nil {
		return nil, err
	}
	f.now = now
	f.Store.ForgetWhen(f.IsObsolete)
	f.Store.ApplyUnsaved(withdrawsAccess)
	f.Store.KeepOnlyLost(objects.IsJobKey)
	if err := f.Store.Trace(objects.IsUserKey); err != nil {
		return nil, fmt.Errorf("cannot read the replaced versions of objects in %s: %w", db.Path(), err)
	}
	if err := f.Store.Deletions().Sweep(); err != nil {
		log.Error("cannot remove deleted objects", "error", err) // hosts.Manager.ForgetObsolete tries again
	}
	f.Statuses, err = cluster.OpenStatuses(db, s.Name, s.Node, f.auth, f.Roster)
	if err != nil {
		return nil, err
	}
	f.releaseWithdrawals = f.Statuses.HoldWithdrawals()
	return f, nil
}

// CheckPermitted returns an error if a host may not write an object. Only the host itself writes its nodes.Report; only doors write everything
// else.
func CheckPermitted(by cluster.Signer, key string) error {
	owner, own := nodes.OfKey(key)
	switch {
	case own && owner != by.Node:
		return &cluster.NotPermittedError{Reason: fmt.Sprintf("the host report of %s cannot be written by %s", owner, by.Node)}
	case !own && !by.Door:
		return &cluster.NotPermittedError{Reason: by.Node + " is a plain host and does not accept writes; run the command on a door"}
	}
	return nil
}

// Join starts gossip and replication. A host that finds no other host is a fleet of one.
func (f *Connection) Join(api string) error {
	s := f.Settings
	s.Gossip.Transport = f.Wire.Transport
	var err error
	f.Membership, err = cluster.StartMembership(cluster.MembershipConfig{
		Node: s.Node, Fleet: s.Name, API: api, ReapAfter: s.ReapAfter, DB: f.DB, Roster: f.Roster, Log: f.log, Gossip: s.Gossip,
	})
	if err != nil {
		return err
	}
	f.Peers = cluster.NewPeers(cluster.PeersConfig{
		Identity: f.Identity, Roster: f.Roster, Address: f.Membership.API, Heard: f.Membership.Heard, Dial: f.Wire.Dial,
	})
	f.Replication = cluster.StartReplication(cluster.ReplicationConfig{
		Node: f.Settings.Node, Store: f.Store, Statuses: f.Statuses, Membership: f.Membership, Peers: f.Peers, Log: f.log, NoSeeds: !s.SeeksOthers,
	})
	f.CatchUp = f.Replication.CatchUp()
	f.Replication.FetchContents() // contents that cannot be decrypted here
	return nil
}

// Close stops gossip without announcing it; other hosts mark this host failed unless AnnounceLeave was called.
func (f *Connection) Close() error {
	if f.Membership == nil {
		return nil
	}
	f.Replication.Close()
	return f.Membership.Close()
}

// IsAlone reports whether this host knows no other host and has no seeds.
func (f *Connection) IsAlone() bool {
	return !f.Settings.SeeksOthers && len(f.Roster.All()) <= 1
}

// Changes returns a channel that receives a value when members may have changed; nil before Join.
func (f *Connection) Changes() <-chan struct{} {
	if f.Membership == nil {
		return nil
	}
	return f.Membership.Changes()
}

// Members returns all hosts that are in the roster or were found by gossip.
func (f *Connection) Members() cluster.Snapshot {
	if f.Membership == nil {
		return cluster.Snapshot{Self: f.Settings.Node}
	}
	return f.Membership.Snapshot()
}

// FailedHosts returns the hosts that gossip does not consider alive, and since when.
func (f *Connection) FailedHosts() map[string]time.Time {
	failed := map[string]time.Time{}
	for _, m := range f.Members().Members {
		if !m.Alive {
			failed[m.Node] = m.Since
		}
	}
	return failed
}

// RoundTrips returns the times to other hosts that gossip has measured.
func (f *Connection) RoundTrips() map[string]time.Duration {
	times := map[string]time.Duration{}
	for _, m := range f.Members().Members {
		if m.RTT > 0 {
			times[m.Node] = m.RTT
		}
	}
	return times
}

// Standings returns the states of all hosts, and the version of the roster that they come from. Before Join it returns the saved states; a
// host that has never joined is a fleet of one.
func (f *Connection) Standings() (version uint64, list []cluster.Standing) {
	version = f.Roster.Version() // first: a change in between must not count as read
	list = f.Roster.All()
	if f.Membership == nil && len(list) == 0 {
		list = []cluster.Standing{{Node: f.Settings.Node, Entry: 1}}
	}
	return version, list
}

// BumpEntry gives this host an entry in the roster that is higher than all known ones.
func (f *Connection) BumpEntry() error {
	if f.Membership == nil {
		return errors.New("this host is not in a fleet")
	}
	return f.Membership.BumpRosterEntry()
}

// Send sends stored objects to the other hosts.
func (f *Connection) Send(objects []cluster.Object) {
	if f.Replication != nil {
		f.Replication.Tell(objects)
	}
}

// SetStatus sets this host's status of a unit; nil withdraws it. All hosts receive it eventually, and the hosts in waiting receive it
// directly. SetStatus logs the error that it returns.
func (f *Connection) SetStatus(unit string, body []byte, waiting ...string) error {
	said, changed, err := f.Statuses.Say(unit, body)
	switch {
	case err != nil:
		f.log.Error("cannot publish this host's status to the other hosts", "unit", unit, "error", err)
	case changed && f.Replication != nil:
		f.Replication.TellStatus(said, waiting...)
	}
	return err
}

// WithdrawEarlierStatuses withdraws the statuses from before the agent's start that SetStatus has not replaced.
func (f *Connection) WithdrawEarlierStatuses() {
	signed, err := f.releaseWithdrawals()
	if err != nil { // the next comparison with another host repeats it
		f.log.Error("cannot withdraw this host's earlier statuses", "error", err)
	}
	for _, s := range signed {
		f.Replication.TellStatus(s)
	}
}

// SelfIsDoor reports whether this host may write objects and forward users' calls.
func (f *Connection) SelfIsDoor() bool { return f.Identity().Door() }

// IsDoor reports whether a host is a door, by its newest certificate.
func (f *Connection) IsDoor(node string) bool {
	if node == f.Settings.Node {
		return f.SelfIsDoor()
	}
	return f.Roster.IsDoor(node)
}

// IsDeleted reports whether this host was deleted from the fleet.
func (f *Connection) IsDeleted() bool {
	s, ok := f.Roster.Standing(f.Settings.Node)
	return ok && s.State == cluster.RosterDeleted
}

// DeleteHost deletes another host from the fleet. The deletion is in effect when it returns, even if it cannot be saved.
func (f *Connection) DeleteHost(node string) error {
	if f.Membership == nil {
		return errors.New("this host is not in a fleet")
	}
	return f.Membership.Delete(node)
}

// FetchContents asks other hosts for the contents that this host needs and lacks.
func (f *Connection) FetchContents() {
	if f.Replication != nil {
		f.Replication.FetchContents()
	}
}

// The methods below implement api.Fleet.

// Peer returns the host that a certificate belongs to, and whether it is a door.
func (f *Connection) Peer(cert *x509.Certificate) (node string, door bool, err error) {
	by, err := f.Peers.Caller(cert)
	return by.Node, by.Door, err
}

// Transport returns a transport to another host's API.
func (f *Connection) Transport(node string) (http.RoundTripper, error) {
	return f.Peers.Transport(node)
}

// Admit lets a deleted host return to the fleet.
func (f *Connection) Admit(_ context.Context, node string) error {
	switch s, ok := f.Roster.Standing(node); {
	case !ok:
		return apierrors.NewNotFound(nodes.Resource, node)
	case s.State != cluster.RosterDeleted:
		return apierrors.NewBadRequest(fmt.Sprintf("%s was not deleted: its state is %s", node, s.State))
	}
	return f.Membership.Admit(node)
}

// AnnounceLeave announces that this host leaves the fleet.
func (f *Connection) AnnounceLeave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	return f.Membership.Leave(ctx)
}

// MetricsSnapshot returns nil before Join.
func (f *Connection) MetricsSnapshot() *metrics.Fleet {
	if f.Membership == nil {
		return nil
	}
	return &metrics.Fleet{Hosts: f.Membership.Snapshot(), Membership: f.Membership.Stats(), Replication: f.Replication.Stats(), ClockOffset: f.ClockOffset()}
}

// IsObsolete reports whether an object is an exclusion, a stage or an image record that no longer has an effect. An exclusion is obsolete
// if its DaemonSet has a later version, or its host has a higher entry or is not a member. Stages, failures, completions and image records are
// obsolete if their DaemonSet was deleted, as are these and the finish of a deleted Job. The objects of forgotten hosts and unused snapshots are obsolete
// too, and so are the changes beyond the limit of the history. These conditions are permanent. Safe for concurrent use.
func (f *Connection) IsObsolete(o cluster.Object) bool {
	if isOfForgottenHost(f, o) {
		return true
	}
	if s, ok := objects.ParseSnapshotKey(o.Key); ok {
		return f.isUnusedSnapshot(s, o)
	}
	if name, ok := objects.ParseImagesKey(o.Key); ok {
		return f.isOfDeletedWorkload(name, o)
	}
	if name, ok := objects.ParseFailuresKey(o.Key); ok {
		return f.isOfDeletedWorkload(name, o)
	}
	if name, ok := objects.ParseCompletionKey(o.Key); ok {
		return f.isOfDeletedWorkload(name, o)
	}
	if serial, ok := objects.ParseChangeKey(o.Key); ok {
		return serial+history.Limit <= f.LastChange.Load()
	}
	if name, ok := objects.ParseFinishKey(o.Key); ok {
		j, known := f.Store.Get(objects.WorkloadKey(name))
		return known && objects.IsOfEarlierJob(o.Version, j)
	}
	e := objects.Exclusion(o.Version) // a stage begins in the same way
	name, staged := objects.ParseStageKey(o.Key)
	if !staged {
		of, node, ok := objects.ParseExclusionKey(o.Key)
		if !ok || len(o.Body) > 0 {
			return false
		}
		if s, listed := f.Roster.Standing(node); listed && (s.Entry > e.Entry() || s.State != cluster.RosterMember) {
			return true
		}
		name = of
	}
	ds, ok := f.Store.Get(objects.WorkloadKey(name))
	if ok && objects.IsJobKey(ds.Key) {
		return objects.IsOfEarlierJob(o.Version, ds)
	}
	return ok && (ds.Deleted || !staged) && e.IsOlder(ds.Version)
}

func (f *Connection) isOfDeletedWorkload(name types.NamespacedName, o cluster.Object) bool {
	ds, known := f.Store.Get(objects.WorkloadKey(name))
	return known && ds.Deleted && objects.ImagesAreOlder(o.Version, ds.Version.Generation)
}

// The contents of Secrets and ConfigMaps are encrypted in the state file (cluster.Store.Decrypt). The key is outside of DataDir, so that a
// copy of the state file does not reveal them, and outside of api.pki, which operators delete to get new certificates.

// StateKeys are the keys that were found, each with its file. The first key encrypts, and all keys decrypt.
type StateKeys struct {
	Keys     [][]byte
	Files    []string
	Made     bool // this start created the only key
	Problems []error
}
