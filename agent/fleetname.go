package agent

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
)

// defaultFleet is the name of a single host's fleet. Older releases use it for every fleet without a cluster.name, whatever the name in
// its certificates.
const defaultFleet = "picket"

const (
	// conditionFleetKept: cluster.name is not the fleet that the host is in.
	conditionFleetKept corev1.NodeConditionType = "FleetNameChanged"
	// conditionFleetMismatch: cluster.name is not the name in the certificates, and no other host was found under it.
	conditionFleetMismatch corev1.NodeConditionType = "FleetNameMismatch"
)

// certifiedFleet returns the name of the fleet in a host's certificate; "" if that is not a valid cluster.name.
func certifiedFleet(id *pki.Identity) string {
	if name := id.Given().Issuer.CommonName; len(validation.IsDNS1123Label(name)) == 0 {
		return name
	}
	return ""
}

// fleetNamer chooses the fleet's name when cluster.name is not set.
type fleetNamer struct {
	cfg   *Config
	trust *trust
	// current is the fleet of the state file, if that has the host's present authority. isolated means that it knows no other host.
	current  string
	isolated bool
}

// choose returns the name in the certificates, except for a fleet that already runs under another name: the name is part of every
// signature, so it cannot change.
func (n fleetNamer) choose() string {
	id := n.trust.identity()
	certified := certifiedFleet(id)
	switch {
	case n.trust.own != "" || certified == "" || n.current != "" && !n.isolated:
		return cmp.Or(n.current, defaultFleet)
	case id.InitialLevel() > 0: // no fleet of an older release has this authority
		return certified
	case n.current != "" && !n.cfg.seeksOthers():
		return n.current
	case certified == defaultFleet || n.hasOldState(certified):
		return certified
	case n.hasOldState(defaultFleet) || !n.answers(certified) && n.answers(defaultFleet):
		return defaultFleet
	}
	return certified
}

func (n fleetNamer) hasOldState(fleet string) bool {
	return owner{fleet, authoritySums(n.trust.identity())}.findArchived(n.cfg.statePath()) != ""
}

// answers reports whether a host of cluster.join is in a fleet.
func (n fleetNamer) answers(fleet string) bool {
	c := n.cfg.Cluster
	if len(c.Join) == 0 {
		return false
	}
	config := cluster.MembershipConfig{Node: n.cfg.Node.Name, Fleet: fleet, Gossip: cluster.GossipConfig{
		Bind: c.Bind, Advertise: n.cfg.gossipAddress(), Profile: c.Profile, Join: c.Join, KeyFile: c.GossipKeys,
	}}
	if n.cfg.newTransport != nil {
		config.Gossip.Transport = n.cfg.newTransport()
	}
	answers, err := cluster.FleetAnswers(config)
	if err != nil {
		n.trust.trouble("FleetNameUnknown", err)
	}
	return answers
}

func (c Config) statePath() string { return filepath.Join(c.DataDir, "state.db") }

// isIsolated reports whether a state is that of a host which has never met another one, and has not left its fleet.
func isIsolated(db *bbolt.DB, of owner, self string, identity func() *pki.Identity) bool {
	roster, err := cluster.OpenRoster(db, of.fleet, cluster.Certificates(identity))
	return err == nil && len(roster.Damaged()) == 0 &&
		!slices.ContainsFunc(roster.All(), func(s cluster.Standing) bool { return s.Node != self || s.State != cluster.RosterMember })
}

// fleetKept returns why the host is not in the fleet of its cluster.name; nil if it is. c is the configuration that openStateFile has completed.
func (c Config) fleetKept() error {
	if c.configuredFleet == "" || c.configuredFleet == c.Cluster.Name {
		return nil
	}
	return fmt.Errorf("cluster.name is %s, but this host runs pods of the fleet %s, and stays in it: set cluster.name to %[2]s in %s; "+
		"or, to move the host, run picket leave, which stops its pods, and start picketd again", c.configuredFleet, c.Cluster.Name, c.File)
}

// fleetMismatch returns an error if cluster.name contradicts the certificates, and keeps the host from the others. A fleet whose hosts all
// have that name works, and so does a fleet of one that an older release has created.
func (f *fleet) fleetMismatch() error {
	id, name := f.identity(), f.settings.name
	certified := certifiedFleet(id)
	if !f.settings.nameConfigured || certified == name || certified == "" || !f.settings.seeksOthers && id.InitialLevel() == 0 || len(f.roster.All()) > 1 {
		return nil
	}
	return fmt.Errorf("cluster.name is %s, but the certificates in %s are for the fleet %s, and no other host was found: remove cluster.name from %s and restart picketd; "+
		"if the other hosts have cluster.name %[1]s too, check that they can be reached", name, f.settings.pkiDir, certified, f.settings.configFile)
}

// fleetNameJob reports a contradiction between cluster.name and the certificates. It first gives the host time to find the others.
func (a *Agent) fleetNameJob() job {
	reported := false
	return job{every: 10 * time.Second, run: func(ctx context.Context) error {
		if err := a.fleet.fleetMismatch(); err != nil || reported {
			a.reportResult(ctx, checkResult{conditionFleetMismatch, "CertificatesOfAnotherFleet", err})
			reported = err != nil
		}
		return nil
	}}
}

// reportFleetKept reports that the host is not in the fleet of its cluster.name. Call it before the loop runs, or in the loop.
func (a *Agent) reportFleetKept() {
	a.loop.setProblem(conditionFleetKept, "HostRunsPods", messageOf(a.fleet.settings.nameIgnored))
}
