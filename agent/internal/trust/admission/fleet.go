package admission

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/sys/file"
)

// door is a door of the fleet, which may be this host.
type door struct {
	cluster.Member
	renews string // the fingerprint of the authority whose key it has
}

// listDoors returns the doors, sorted by name. It runs in the loop.
func (m *Manager) listDoors() (doors []door) {
	for _, member := range m.env.Fleet.Doors().InFleet() {
		doors = append(doors, door{Member: *member, renews: m.hosts.LatestEntry(member.Node).Report.Certificates.Renews})
	}
	return doors
}

// seedsOf returns the gossip addresses of the doors, except that of the host that joins.
func seedsOf(doors []door, joining string) (seeds []string) {
	for _, d := range byPreference(doors, "") {
		if d.Gossip.IsValid() && d.Node != joining && len(seeds) < join.MaxDoors {
			seeds = append(seeds, d.Gossip.String())
		}
	}
	return seeds
}

// byPreference returns the doors in the order in which a host should try them. The first door has a new token before the others.
func byPreference(doors []door, first string) []door {
	rank := func(d door) int {
		return slices.Index([]bool{d.Node == first, d.Alive && d.renews != "", d.Alive, true}, true)
	}
	return slices.SortedStableFunc(slices.Values(doors), func(a, b door) int { return rank(a) - rank(b) })
}

// JoinInfo implements api.Joins.
func (m *Manager) JoinInfo(ctx context.Context) (any, error) {
	if err := m.catchUp(ctx); err != nil {
		return nil, err
	}
	f := m.env.Fleet
	id := f.Identity()
	info := join.Info{Fleet: f.Settings.Name, Authorities: id.Pins(), Time: time.Now()}
	renewer, noRenewer := m.readRenewer()
	err := m.env.Do(ctx, func() error {
		var admitter string
		var doors []string
		for _, d := range byPreference(m.listDoors(), f.Settings.Node) {
			doors = append(doors, d.Node)
			if d.API != "" && len(info.Doors) < join.MaxDoors {
				info.Doors = append(info.Doors, d.API)
			}
			if d.Node != f.Settings.Node && slices.Contains(id.Admitters(), d.renews) {
				admitter = d.renews
			}
		}
		if renewer != nil {
			admitter = renewer.Fingerprint()
		}
		if admitter != "" {
			noRenewer = m.checkTrust(admitter)
		}
		info.Problem, info.PlainProblem = errorText(m.checkFleet()), errorText(noRenewer)
		if info.Problem != "" && len(doors) > 0 && !f.IsDoor(f.Settings.Node) {
			info.Problem = f.Settings.Node + " is a plain host and does not accept writes. Run this on a door: " + daemonset.Named(doors)
		}
		return nil
	})
	return info, err
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// readRenewer returns the authority with which this door admits plain hosts.
func (m *Manager) readRenewer() (*pki.Renewer, error) {
	s := m.env.Fleet.Settings
	r, err := pki.ReadRenewer(s.PKIDir)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case err != nil || !r.Admits():
		return nil, fmt.Errorf("%s has no %s that can admit hosts: run picket pki renewer --admit on the machine that has %s, then copy %s to every "+
			"host and %[2]s to %[5]s on the doors",
			s.Node, pki.FileRenewKey, pki.FileCAKey, pki.FileCA, s.PKIDir)
	}
	return r, nil
}

// checkFleet returns an error if no host can join through this one. It runs in the loop.
func (m *Manager) checkFleet() error {
	s := m.env.Fleet.Settings
	if !file.Exists(filepath.Join(s.PKIDir, pki.FileHost)) {
		return fmt.Errorf("%s is not in a fleet: run picket init on it", s.Node)
	}
	if err := m.env.CheckWritable(core.AnyKey); err != nil {
		return err
	}
	return m.levels.Founding.Ensure()
}

// checkTrust returns an error while hosts would refuse the certificates of an authority. It runs in the loop.
func (m *Manager) checkTrust(authority string) error {
	missing := m.hostsWith(func(n *nodes.Node) bool {
		trusted := n.Report.Certificates.Authorities
		if len(trusted) == 0 || slices.Contains(trusted, authority) { // a host that has just joined has not reported them yet
			return false
		}
		return m.hosts.Members[n.Name].Alive || n.Report.Certificates.ManagedKey == "" // a joined host fetches ca.crt when it returns
	})
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("CA %s, which admits hosts, is missing from %s on %s: copy the fleet's %[2]s there, or remove hosts that no longer exist with "+
		"picket delete node",
		authority, pki.FileCA, daemonset.Named(missing))
}

// hostsWith returns the sorted names of the other hosts in the fleet that match. It omits the plain hosts that joined with a token: they
// support tokens and fetch ca.crt themselves, and their reports must not stop other joins.
func (m *Manager) hostsWith(match func(*nodes.Node) bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.hosts.Members)), func(name string) bool {
		return name == m.env.Node.Name || !m.hosts.InFleet(name) || !match(m.hosts.LatestEntry(name)) ||
			pki.TokenOf(m.env.Fleet.Roster.Certificate(name)) != ""
	})
}
