package agent

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/picketd/picket/agent/internal/state"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
)

// The state file belongs to one fleet: to its name and its authorities, of which at least one must stay when they change. If the file
// belongs to another fleet:
//
//   - A host that has never met another one follows its cluster.name or its certificates, and takes its objects along.
//   - Otherwise a different name alone counts as a mistake while the host has pods: the host stays in its fleet. picket leave stops the pods
//     and lets the host move.
//   - Otherwise the state is set aside, so that none of it is ever offered to the new fleet. It is used again when the host returns
//     (oldstate.go).
//   - Objects that were applied to a host by itself go with it into a fleet.
//
// This stops no pod: a pod whose DaemonSet is not known keeps running.

var (
	bucketBinding = []byte("binding") // cluster -> name; authorities -> their SHA-256, one after the other, none for a host by itself; format
	keyCluster    = []byte("cluster")
	keyAuthority  = []byte("authorities")
	keyFormat     = []byte("format")
)

// stateFormat is the format of everything in the state file that has no format number of its own. The first release wrote none.
const stateFormat = 1

// owner is the fleet that a state belongs to. A new state has none, and fleet is empty.
type owner struct {
	fleet       string
	authorities []byte
}

// openStateFile opens the state of the fleet that this host is in. It sets cfg.Cluster.Name to the name of that fleet, also if the configuration
// has no name, or another one by mistake.
func openStateFile(cfg *Config, t *trust) (*bbolt.DB, error) {
	cfg.configuredFleet = cfg.Cluster.Name
	return openState(cfg, t)
}

func openState(cfg *Config, t *trust) (*bbolt.DB, error) {
	path := cfg.statePath()
	db, damaged, err := cluster.OpenDB(path)
	if err != nil {
		return nil, err
	}
	if damaged != "" {
		t.trouble("StateSetAside", fmt.Errorf("the state file was damaged; it is kept as %s. What runs goes on; DaemonSets that are missing now come back from other hosts, from the manifests directory or by kubectl apply", damaged))
	}
	was, err := readOwner(db)
	if err != nil {
		return nil, closeAfter(db, err)
	}
	is, alone := owner{cfg.Cluster.Name, authoritySums(t.identity())}, t.own != ""
	same := was.shares(is) || (was.fleet == is.fleet || is.fleet == "") && followedAuthority(db, cfg.Node.Name, was, t.identity) // of the same authority or its successor
	if alone {
		same, is.authorities = same || len(was.authorities) == 0, nil
	}
	isolated := same && !alone && was.fleet != is.fleet && isIsolated(db, was, cfg.Node.Name, t.identity)
	if is.fleet == "" {
		namer := fleetNamer{cfg: cfg, trust: t, isolated: isolated}
		if same {
			namer.current = was.fleet
		}
		is.fleet = namer.choose()
		cfg.Cluster.Name = is.fleet
	}
	from := path
	var to string
	switch {
	case was.fleet == "":
		if from, to = is.findArchived(path), path; from == "" {
			return db, closeAfter(db, saveBinding(db, was, is))
		}
	case same && (alone || was.fleet == is.fleet):
		return db, closeAfter(db, saveBinding(db, was, is))
	case isolated && (is.fleet == certifiedFleet(t.identity()) || cfg.hasPods() && cfg.seeksOthers()):
		to = path + renamedSuffix + was.fleet + time.Now().UTC().Format(".20060102T150405.000") // see recoverArchived
	case same && cfg.hasPods():
		cfg.Cluster.Name, is.fleet = was.fleet, was.fleet
		t.trouble("FleetNameChanged", cfg.fleetKept())
		return db, closeAfter(db, saveBinding(db, was, is))
	default:
		to = was.archivePath(path)
		if len(was.authorities) == 0 {
			break // see recoverArchived
		}
		t.trouble("StateSetAside", fmt.Errorf("this host has another cluster.name than %s, or certificates of another authority: the state of that fleet is kept as %s until it returns. All pods run on; picket delete pod ends those that are not wanted", was.fleet, to))
	}
	if err := errors.Join(db.Close(), os.Rename(from, to)); err != nil {
		return nil, fmt.Errorf("cannot change the state of one fleet for that of another: %w", err)
	}
	return openState(cfg, t) // now there is no state, or this fleet's
}

// hasPods reports whether there are records of pods.
func (c Config) hasPods() bool {
	entries, err := os.ReadDir(c.podsDir())
	return err != nil || slices.ContainsFunc(entries, func(e os.DirEntry) bool { return strings.HasSuffix(e.Name(), ".json") })
}

func authoritySums(id *pki.Identity) (sums []byte) {
	for _, ca := range id.AuthorityCertificates() {
		sum := sha256.Sum256(ca)
		sums = append(sums, sum[:]...)
	}
	return sums
}

func (o owner) shares(other owner) bool {
	for sum := range slices.Chunk(o.authorities, sha256.Size) {
		for s := range slices.Chunk(other.authorities, sha256.Size) {
			if bytes.Equal(sum, s) {
				return true
			}
		}
	}
	return false
}

// aloneSuffix marks the state of a host before it joined a fleet.
const aloneSuffix = ".of-this-host"

// renamedSuffix marks the state that a host had under another name of its fleet, before it met another host.
const renamedSuffix = ".named."

// archivePath returns the path for an owner's state that is set aside: <path>.of.<fleet>.<authority>.<authority>.<time>.
func (o owner) archivePath(path string) string {
	if len(o.authorities) == 0 {
		return path + aloneSuffix
	}
	path += ".of." + o.fleet
	for sum := range slices.Chunk(o.authorities, sha256.Size) {
		path += fmt.Sprintf(".%x", sum[:8])
	}
	return path + time.Now().UTC().Format(".20060102T150405.000")
}

// findArchived returns the state that was set aside for an owner, or for one that shares an authority with it; "" if there is none.
func (o owner) findArchived(path string) string {
	if alone := path + aloneSuffix; len(o.authorities) == 0 && exists(alone) {
		return alone
	}
	for sum := range slices.Chunk(o.authorities, sha256.Size) {
		if found, _ := filepath.Glob(fmt.Sprintf("%s.of.%s.*%x.*", path, o.fleet, sum[:8])); len(found) > 0 {
			return found[len(found)-1]
		}
	}
	return ""
}

func readOwner(db *bbolt.DB) (o owner, err error) {
	err = db.View(func(tx *bbolt.Tx) error {
		if b := tx.Bucket(bucketBinding); b != nil {
			o = owner{string(b.Get(keyCluster)), bytes.Clone(b.Get(keyAuthority))}
		}
		return nil
	})
	return o, err
}

// checkFormat returns a NewerError when a newer picketd has written the state.
func checkFormat(db *bbolt.DB) error {
	return db.View(func(tx *bbolt.Tx) error {
		b := tx.Bucket(bucketBinding)
		if b == nil {
			return nil
		}
		if format, _ := strconv.Atoi(string(b.Get(keyFormat))); format > stateFormat {
			return &state.NewerError{What: db.Path()}
		}
		return nil
	})
}

// saveBinding saves which fleet the state belongs to. It writes nothing if that is saved already, because an agent must start on a full
// disk.
func saveBinding(db *bbolt.DB, was, is owner) error {
	if was.fleet == is.fleet && bytes.Equal(was.authorities, is.authorities) {
		return nil
	}
	err := db.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucketIfNotExists(bucketBinding)
		if err != nil {
			return err
		}
		if b.Get(keyFormat) == nil { // that of a newer picketd stays
			err = b.Put(keyFormat, strconv.AppendInt(nil, stateFormat, 10))
		}
		return errors.Join(err, b.Put(keyCluster, []byte(is.fleet)), b.Put(keyAuthority, is.authorities))
	})
	if err != nil {
		return fmt.Errorf("cannot note in %s which fleet it belongs to: %w", db.Path(), err)
	}
	return nil
}

// followedAuthority reports whether the fleet of a state has moved to an authority that is trusted now. Such states come from a release that
// did not save changed authorities while it ran.
func followedAuthority(db *bbolt.DB, self string, of owner, identity func() *pki.Identity) bool {
	if len(of.authorities) == 0 {
		return false
	}
	roster, err := cluster.OpenRoster(db, of.fleet, cluster.Certificates(identity))
	return err == nil && roster.Followed(self)
}

// saveOwner saves the authorities that this host trusts when they change. Otherwise the next start would take the state for another
// fleet's. If saving fails, the next turn tries again.
func (l *loop) saveOwner() {
	id := l.fleet.identity()
	if id == l.ownerIdentity || len(l.owner.authorities) == 0 {
		return
	}
	is, lost := owner{l.owner.fleet, authoritySums(id)}, ""
	if l.owner.shares(is) || l.fleet.roster.Followed(l.node.Name) {
		err := saveBinding(l.fleet.db, l.savedOwner, is)
		l.owner = is // even if not saved: the next change is compared with this one
		if err != nil {
			l.log.Error("operation failed", "reason", "AuthorityNotNoted", "error", err)
			return
		}
		l.savedOwner = is
	} else {
		lost = fmt.Sprintf("ca.crt in %s has none of the authorities any more that this host's state was written under: picketd will set the state aside at its next start. "+
			"If the fleet got another authority, put the certificate of the old one beside it until all hosts have new certificates", l.fleet.settings.pkiDir)
	}
	l.ownerIdentity = id
	if l.oldStatesOf != id {
		l.nextArchiveCheck = l.now()
	}
	l.setProblem(conditionAuthority, "AuthorityReplaced", lost)
}

// closeAfter closes the file when there is an error.
func closeAfter(db *bbolt.DB, err error) error {
	if err != nil {
		_ = db.Close()
	}
	return err
}
