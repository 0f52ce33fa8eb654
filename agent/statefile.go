package agent

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/network/hostaddress"
	"github.com/picketd/picket/agent/internal/store/archive"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/sys/hostfiles"
)

// DefaultFleet is the fleet name of a standalone host. Older releases use it for every fleet without a cluster.name, regardless of the name
// in its certificates.
const DefaultFleet = "picket"

// FleetNamer chooses the fleet's name when cluster.name is not set.
type FleetNamer struct {
	Config *Config
	Trust  *Trust
	// current is the fleet of the state file, if the file belongs to the host's present authority. isolated means that it lists no other
	// host.
	current  string
	isolated bool
}

// chooseName returns the name in the certificates, except for a fleet that already runs under another name: the name is part of every
// signature, so it cannot change.
func (n FleetNamer) chooseName() string {
	id := n.Trust.Identity()
	certified := fleet.CertifiedFleet(id)
	switch {
	case n.Trust.own != "" || certified == "" || (n.current != "" && !n.isolated):
		return cmp.Or(n.current, DefaultFleet)
	case id.InitialLevel() > 0: // no fleet of an older release has this authority
		return certified
	case n.current != "" && !n.Config.joinsOtherHosts():
		return n.current
	case certified == DefaultFleet || n.hasOldState(certified):
		return certified
	case n.hasOldState(DefaultFleet) || (!n.HasSeedIn(certified) && n.HasSeedIn(DefaultFleet)):
		return DefaultFleet
	}
	return certified
}

func (n FleetNamer) hasOldState(fleet string) bool {
	return archive.Owner{Fleet: fleet, Authorities: archive.AuthoritySums(n.Trust.Identity())}.FindArchived(n.Config.data().StatePath()) != ""
}

// HasSeedIn reports whether a host of cluster.join is in a fleet.
func (n FleetNamer) HasSeedIn(fleet string) bool {
	c := n.Config.Cluster
	if len(c.Join) == 0 {
		return false
	}
	config := cluster.MembershipConfig{Node: n.Config.Node.Name, Fleet: fleet, Gossip: cluster.GossipConfig{
		Bind: c.Bind, Advertise: n.Config.gossipAddress(), Profile: c.Profile, Join: c.Join, KeyFile: c.GossipKeys,
	}}
	config.Gossip.Transport = n.Config.platform().NewTransport()
	answers, err := cluster.FleetAnswers(config)
	if err != nil {
		n.Trust.warn(reasons.FleetNameUnknown, err)
	}
	return answers
}

// isIsolated reports whether a state belongs to a host that has never contacted another host, and has not left its fleet.
func isIsolated(db *bbolt.DB, of archive.Owner, self string, identity func() *pki.Identity) bool {
	roster, err := cluster.OpenRoster(db, of.Fleet, cluster.Certificates(identity))
	return err == nil && len(roster.Damaged()) == 0 &&
		!slices.ContainsFunc(roster.All(), func(s cluster.Standing) bool { return s.Node != self || s.State != cluster.RosterMember })
}

// ignoredNameError returns why the host ignores its cluster.name; nil if it does not. OpenStateFile must have completed c.
func (c Config) ignoredNameError() error {
	if c.configuredFleet == "" || c.configuredFleet == c.Cluster.Name {
		return nil
	}
	return fmt.Errorf("cluster.name is %s, but this host runs pods of the fleet %s and stays in that fleet. Set cluster.name to %[2]s in %s. To "+
		"move the host instead, run picket leave, which stops its pods, and start picketd again", c.configuredFleet, c.Cluster.Name, c.File)
}

// OpenFleet opens the replicated state and prepares the connection to the other hosts. It does not join yet.
func OpenFleet(cfg Config, log *slog.Logger, db *bbolt.DB, identity func() *pki.Identity, now func() time.Time) (*fleet.Connection, error) {
	c := cfg.Cluster
	keys := c.GossipKeys
	if _, err := os.Stat(keys); keys != "" && errors.Is(err, os.ErrNotExist) && !cfg.inFleet(file.Exists) {
		keys = "" // CheckFiles refuses a missing file if the host is to join others
	}
	return fleet.Open(fleet.Settings{
		Node: cfg.Node.Name, Name: c.Name, NameConfigured: cfg.configuredFleet == c.Name, NameIgnored: cfg.ignoredNameError(),
		Version: cfg.Version, SeeksOthers: cfg.joinsOtherHosts(), ReapAfter: c.ReapAfter, StateKeys: cfg.FindStateKeys(now()),
		Gossip:     cluster.GossipConfig{Bind: c.Bind, Advertise: cfg.gossipAddress(), Profile: c.Profile, Join: c.Join, KeyFile: keys},
		ConfigFile: cfg.File, DataDir: cfg.DataDir, PKIDir: cfg.API.PKI, StateKeyFile: cfg.GeneratedStateKey(), CniConf: cfg.Runtime.CNIConf,
	}, log, db, identity, now)
}

// GeneratedStateKey returns the path of the key that the agent generates if no other key exists.
func (c Config) GeneratedStateKey() string {
	return filepath.Join(filepath.Dir(c.API.PKI), pki.FileStateKey)
}

// FindStateKeys reads the keys in order of preference: systemd's credential, the configured file, the generated key. It reads all of them,
// because the state may still be encrypted with a replaced key.
func (c Config) FindStateKeys(now time.Time) (found fleet.StateKeys) {
	own := c.GeneratedStateKey()
	paths := []string{c.StateKey, own}
	if dir := os.Getenv("CREDENTIALS_DIRECTORY"); dir != "" {
		paths = slices.Insert(paths, 0, filepath.Join(dir, pki.FileStateKey))
	}
	for _, path := range slices.Compact(paths) {
		if path == "" || (path != c.StateKey && !file.Exists(path)) {
			continue
		}
		keys, err := pki.ReadStateKeys(path)
		generated := path == own && path != c.StateKey
		if err != nil && generated && isDamagedKeyFile(path) {
			err = fmt.Errorf("%w. If you have no copy, replace it, which loses the Secrets that only this host has. Run: mv %s %[2]s%s && systemctl restart picketd", err, own, hostfiles.DamagedSuffix)
		}
		if err != nil {
			found.Problems = append(found.Problems, fmt.Errorf("cannot use a state key, which encrypts the Secrets in dataDir; fix the key file and "+
				"restart picketd: %w", err))
		}
		for _, key := range keys {
			found.Keys, found.Files = append(found.Keys, key), append(found.Files, path)
		}
	}
	if len(found.Keys) > 0 {
		return found
	}
	err := os.MkdirAll(filepath.Dir(own), 0o755)
	if err == nil {
		found.Keys, err = pki.FirstStateKey(own, now)
	}
	found.Made = err == nil
	if found.Made {
		found.Files = []string{own}
	} else if !errors.Is(err, fs.ErrExist) { // an existing but unusable key was reported above
		found.Problems = append(found.Problems, fmt.Errorf("cannot create a state key, so Secrets in dataDir are not encrypted. Create a key in "+
			"another directory and set stateKey to its path: %w", err))
	}
	return found
}

// isDamagedKeyFile reports whether a file is readable and has no valid keys. A file with a wrong mode or owner may have the only key.
func isDamagedKeyFile(path string) bool {
	text, err := os.ReadFile(path)
	if err != nil {
		return false
	}
	_, err = pki.ParseGossipKeys(text)
	return err != nil
}

// CheckStateKey returns why the file of stateKey cannot be used.
func (c Config) CheckStateKey() error {
	if c.StateKey == "" {
		return nil
	}
	if _, err := pki.ReadStateKeys(c.StateKey); err != nil {
		return fmt.Errorf("stateKey: %w", err)
	}
	return nil
}

// OpenStateFile opens the state of this host's fleet. It sets cfg.Cluster.Name to the name of that fleet, also if the configuration has no
// name or a wrong name.
func OpenStateFile(cfg *Config, t *Trust) (*bbolt.DB, error) {
	cfg.configuredFleet = cfg.Cluster.Name
	return openState(cfg, t)
}

func openState(cfg *Config, t *Trust) (*bbolt.DB, error) {
	path := cfg.data().StatePath()
	db, damaged, err := cluster.OpenDB(path)
	if err != nil {
		return nil, err
	}
	if damaged != "" {
		t.warn(reasons.StateSetAside, fmt.Errorf("the state file was damaged and is archived as %s. Running pods are not affected. Missing DaemonSets are "+
			"restored from other hosts or the manifests directory; otherwise run picket recover", damaged))
	}
	was, err := archive.ReadOwner(db)
	if err != nil {
		return nil, closeOnError(db, err)
	}
	is, alone := archive.Owner{Fleet: cfg.Cluster.Name, Authorities: archive.AuthoritySums(t.Identity())}, t.own != ""
	same := was.Shares(is) || ((was.Fleet == is.Fleet || is.Fleet == "") && archive.FollowedAuthority(db, cfg.Node.Name, was, t.Identity)) // of the same authority or its successor
	if alone {
		same, is.Authorities = same || len(was.Authorities) == 0, nil
	}
	isolated := same && !alone && was.Fleet != is.Fleet && isIsolated(db, was, cfg.Node.Name, t.Identity)
	if is.Fleet == "" {
		namer := FleetNamer{Config: cfg, Trust: t, isolated: isolated}
		if same {
			namer.current = was.Fleet
		}
		is.Fleet = namer.chooseName()
		cfg.Cluster.Name = is.Fleet
	}
	from := path
	var to string
	switch {
	case was.Fleet == "":
		from, to = is.FindArchived(path), path
		if from == "" {
			return db, closeOnError(db, archive.SaveBinding(db, was, is))
		}
	case same && (alone || was.Fleet == is.Fleet):
		return db, closeOnError(db, archive.SaveBinding(db, was, is))
	case isolated && (is.Fleet == fleet.CertifiedFleet(t.Identity()) || (cfg.data().hasPods() && cfg.joinsOtherHosts())):
		to = path + archive.RenamedSuffix + was.Fleet + time.Now().UTC().Format(".20060102T150405.000") // see archive.Manager.RecoverArchived
	case same && cfg.data().hasPods():
		cfg.Cluster.Name, is.Fleet = was.Fleet, was.Fleet
		t.warn(reasons.FleetNameChanged, cfg.ignoredNameError())
		return db, closeOnError(db, archive.SaveBinding(db, was, is))
	default:
		to = was.ArchivePath(path)
		if len(was.Authorities) == 0 {
			break // see archive.Manager.RecoverArchived
		}
		t.warn(reasons.StateSetAside, fmt.Errorf("this host no longer belongs to the fleet %s: its cluster.name or its CA has changed. The state of that "+
			"fleet is archived as %s until the host rejoins it. All pods keep running; stop unwanted pods with picket delete pod", was.Fleet, to))
	}
	if err := errors.Join(db.Close(), os.Rename(from, to)); err != nil {
		return nil, fmt.Errorf("cannot switch to the state file of another fleet: %w", err)
	}
	return openState(cfg, t) // now there is no state, or this fleet's
}

func closeOnError(db *bbolt.DB, err error) error {
	if err != nil {
		_ = db.Close()
	}
	return err
}

// DataDir is the layout of Config.DataDir.
type DataDir string

func (c Config) data() DataDir { return DataDir(c.DataDir) }

func (d DataDir) join(name string) string  { return filepath.Join(string(d), name) }
func (d DataDir) StatePath() string        { return d.join("state.db") }
func (d DataDir) PodsDir() string          { return d.join("pods") }               // pod records, and the workers' directories
func (d DataDir) ImageVolumesDir() string  { return d.join("image-volumes") }      // the data of daemons, which picket never removes
func (d DataDir) seccompDir() string       { return d.join("seccomp") }            // the administrator's seccomp profiles
func (d DataDir) expiringLogsFile() string { return d.join("expiring-logs.json") } // lists the logs that are kept only for log shippers
func (d DataDir) exitsDir() string         { return d.join("exits") }              // see package exitlog
func (d DataDir) snapshotsDir() string     { return d.join("snapshots") }
func (d DataDir) podAPIKeys() string       { return d.join("pod-api-keys.json") }
func (d DataDir) RenewedCert() string      { return d.join("renewed.crt") }
func (d DataDir) OwnKubeconfig() string    { return d.join("kubeconfig") }      // the administrator's, on a standalone host
func (d DataDir) lastPKI() string          { return d.join(hostfiles.CopyDir) } // copies of the last valid certificates in api.pki

func (d DataDir) addressFile() hostaddress.File { return hostaddress.File(d.join("address.json")) }

func (d DataDir) hasPods() bool {
	entries, err := os.ReadDir(d.PodsDir())
	return err != nil || slices.ContainsFunc(entries, func(e os.DirEntry) bool { return strings.HasSuffix(e.Name(), ".json") })
}
