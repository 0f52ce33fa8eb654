package pki

import (
	"crypto/x509"
	"strconv"
	"strings"
	"time"
)

// newFleetMark is the prefix of an organizational unit in the authority of a new fleet; the newest fleet level at the time follows. A host
// cannot detect by itself that its fleet is new: its disk is also empty after a reinstallation. Releases that do not know the mark ignore
// it.
const newFleetMark = "picket:new-fleet-"

// InitFleet is Init for a fleet that does not exist yet. Its hosts start at the given fleet level, and do not wait for hosts of older
// releases.
func InitFleet(dir, cluster string, level uint, now time.Time) (*Authority, GossipKeys, error) {
	return initDirectory(dir, cluster, []string{newFleetMark + strconv.FormatUint(uint64(level), 10)}, now)
}

// InitialLevel returns the fleet level at which a new fleet with this host's authorities starts. It is 0 if one of them was not created
// by InitFleet.
func (id *Identity) InitialLevel() (level uint) {
	for _, authority := range id.authorities {
		if isRenewer(authority) {
			continue
		}
		marked := markedLevel(authority)
		if marked == 0 {
			return 0
		}
		if level == 0 || marked < level {
			level = marked
		}
	}
	return level
}

func markedLevel(authority *x509.Certificate) uint {
	for _, unit := range authority.Subject.OrganizationalUnit {
		if number, ok := strings.CutPrefix(unit, newFleetMark); ok {
			level, _ := strconv.ParseUint(number, 10, 16) // 0 if it is not a number
			return uint(level)
		}
	}
	return 0
}
