package report

import (
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
)

func isHeld(level *fleetlevel.Status) bool { return level != nil && level.Hold != nil }

// addHold reports that the responding host applies no changes until other hosts are upgraded.
func (s *Status) addHold(level *fleetlevel.Status) {
	if !isHeld(level) {
		return
	}

	const effect = "Until then, the upgraded hosts keep their containers running, but apply no changes and report no pods"
	p := Problem{Reason: reasons.UpgradeIncomplete, Hosts: level.Hold.Hosts}
	if len(p.Hosts) == 0 {
		p.Message = "all hosts are upgraded, but no door has finished the upgrade. " + effect
		p.Command = "picket finish-upgrade  # on a door"
	} else {
		p.Message = "picketd must be upgraded, or the host removed. " + effect
		p.Command = "picketd --version  # on " + p.Hosts[0] + ", and then install this release there"
	}
	s.add(p)
}
