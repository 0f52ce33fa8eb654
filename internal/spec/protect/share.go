package protect

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
)

// maxCanaries limits the hosts that a Copy names for the number of hosts of a wave.
const maxCanaries = 100

// Share is a wave that needs no label. At most one field is set, and none for a label selector.
type Share struct {
	// Hosts is the number of hosts that a door chooses.
	Hosts int
	// Percent is the share of all hosts that have the revision after this wave.
	Percent int
}

// ParseShare parses one wave of Waves, such as "2 hosts" or "10%". Neither is a valid label selector.
func ParseShare(wave string) (Share, error) {
	wave = strings.TrimSpace(wave)
	if number, found := strings.CutSuffix(wave, "%"); found {
		n, err := strconv.Atoi(strings.TrimSpace(number))
		if err != nil || n < 1 || n > 99 {
			return Share{}, fmt.Errorf(`%q is not a whole percentage from 1%% to 99%%; the last wave always has all other hosts`, wave)
		}
		return Share{Percent: n}, nil
	}
	words := strings.Fields(strings.ToLower(wave))
	if len(words) != 2 || (words[1] != "host" && words[1] != "hosts") || strings.ContainsAny(words[0], "=!,") {
		return Share{}, nil
	}
	n, err := strconv.Atoi(words[0])
	if err != nil || n < 1 || n > maxCanaries {
		return Share{}, fmt.Errorf(`%q is not a number of hosts from 1 to %d, such as "2 hosts"`, wave, maxCanaries)
	}
	return Share{Hosts: n}, nil
}

// CanaryCount returns the number of hosts that a door has to choose for the first wave of a DaemonSet; 0 if the wave has a selector.
func CanaryCount(annotations map[string]string) int {
	first, _, _ := strings.Cut(Get(annotations, Waves), ";")
	share, _ := ParseShare(first) // no DaemonSet is stored with an invalid value
	return share.Hosts
}

// Includes reports whether a host is within the percentage. That depends only on its name, so it never changes when other hosts join.
func (s Share) Includes(host string) bool {
	sum := sha256.Sum256([]byte(host))
	return int(binary.BigEndian.Uint32(sum[:])%100) < s.Percent
}
