package report

import (
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// addHold reports that the responding host applies no changes until other hosts are upgraded.
func (s *Status) addHold(level *fleetlevel.Status) {
	if level == nil || level.Hold == nil {
		return
	}

	const effect = "Until then, the upgraded hosts apply no changes, and their containers keep running"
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
