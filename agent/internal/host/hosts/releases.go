package hosts

import "github.com/picketd/picket/internal/protocol/fleetlevel"

// Releases returns the releases that the hosts of the fleet have reported, beginning with this host.
func Releases(m *Manager) []fleetlevel.Host {
	hosts := []fleetlevel.Host{{Name: m.Node.Name, Release: m.Node.Report.Info.KubeletVersion, Level: m.KnownLevel}}
	for name := range m.Members {
		if name != m.Node.Name && m.InFleet(name) {
			n := m.LatestEntry(name)
			hosts = append(hosts, fleetlevel.Host{Name: name, Release: n.Report.Info.KubeletVersion, Level: n.Report.Level})
		}
	}
	return hosts
}
