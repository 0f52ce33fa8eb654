// Package fleetlevel decides which formats and features the hosts of a fleet may use. A release reads all formats up to its level, Known,
// but writes only the formats of the fleet level. The fleet is raised to a level when all hosts support it: automatically after a day,
// during which hosts can still be downgraded, or immediately by an admin.
//
// There is one rule for a new feature or format: it belongs to the Features of the next release, and is used only if Features.EnabledAt
// is true for the fleet level. It never depends on the level of a single host. It also gets a row in docs/design/formats.md.
package fleetlevel

import (
	"cmp"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/text/shortlist"
)

// Known is the highest level that this release supports. The first release has level 0.
const Known = 12

// Features identifies the formats and features that one release has introduced. Its value is the level of that release.
type Features uint

const (
	// Level6 has all that f29c854 added to the first release, such as protected Secrets, revocations, waves and pinned tags.
	Level6 Features = 6
	// Level7 has the additions of 4239f6f, such as join tokens, Jobs, overrides and pruning.
	Level7 Features = 7
	// Level8 has the additions of 1.0.0, such as snapshots of ConfigMaps, late failures, wave checks and windows.
	Level8 Features = 8
	// Level9 has the additions of 1.1.0, such as protection and the causes of failures.
	Level9 Features = 9
	// Level10 has the additions of 1.2.0, such as the return from a rollback that has not helped.
	Level10 Features = 10
	// Level11 has the additions of 1.3.0, such as the note about a pod range in a host's report.
	Level11 Features = 11
	// Level12 has the additions of 1.4.0, such as the canary for a Secret that is created again.
	Level12 Features = 12
)

// EnabledAt reports whether a fleet at the given level may use the features.
func (f Features) EnabledAt(fleetLevel uint) bool {
	if f == Level6 {
		return fleetLevel >= Guarded // a fleet that was raised between the two releases keeps its Secrets protected
	}
	return fleetLevel >= uint(f)
}

// The levels at which the parts of Level6 were developed. No release has a level from 1 to 5.
const (
	Guarded = 2 // withheld Secrets and ConfigMaps; replaced, revoked and expired certificates are refused
	Joint   = 3 // one signature for all statuses of a host
	Waves   = 4 // updates in waves
	Images  = 5 // images from other hosts; tags pinned to digests
	Tags    = 6 // pinned tags without a raise
)

// Wait is how long all hosts must have supported a level before the fleet is raised automatically.
const Wait = 24 * time.Hour

// Host is the release that a host reports.
type Host struct {
	Name    string
	Release string // of its picketd; "" if the host has not reported it
	Level   uint   // the highest level that it supports
}

// Status is the fleet level as one host sees it.
type Status struct {
	metav1.TypeMeta `json:",inline"`
	Level           uint `json:"level"` // in effect
	// Next is the level that all hosts support; it is above Level if the fleet can be raised.
	Next uint `json:"next"`
	// RaisedAt is when the fleet is raised to Next automatically.
	RaisedAt *metav1.Time `json:"raisedAt,omitempty"`
	// Newest is the highest level that any host supports. HeldBackBy lists the hosts that do not support it.
	Newest     uint     `json:"newest"`
	HeldBackBy []string `json:"heldBackBy,omitempty"`
	// Unreported lists the hosts in HeldBackBy whose report has not arrived: their release is unknown, and may be the newest.
	Unreported []string `json:"unreported,omitempty"`
	// Releases are the releases of picketd in the fleet, the most frequent first.
	Releases []Release `json:"releases"`
}

// Outdated returns the hosts that have reported a level below Newest.
func (s Status) Outdated() []string {
	return slices.DeleteFunc(slices.Clone(s.HeldBackBy), func(name string) bool { return slices.Contains(s.Unreported, name) })
}

// Unprotected returns a warning if the fleet's Secrets are not protected yet, and "" otherwise.
func (s Status) Unprotected() string {
	const risk = "every host stores all Secrets unencrypted on its disk, and certificates cannot be revoked"
	switch {
	case Level6.EnabledAt(s.Level):
		return ""
	case Level6.EnabledAt(s.Next):
		return risk + ". To fix this now (you cannot downgrade afterwards), run: picket finish-upgrade"
	case len(s.Unreported) > 0 && len(s.Outdated()) == 0:
		return risk + ". To fix this, wait until all hosts have reported their release, then run: picket finish-upgrade"
	}
	return risk + ". To fix this, upgrade picketd on all hosts, then run: picket finish-upgrade"
}

// Unfinished explains why the fleet cannot use the newest features, and what to do. It names the hosts that need an upgrade.
func (s Status) Unfinished() string {
	const cause, maxNamed = "the fleet's upgrade is not finished: ", 5
	older := shortlist.Sentence.Join(s.HeldBackBy, maxNamed)
	switch n := len(s.HeldBackBy); {
	case n == 0 && s.Next > s.Level:
		return cause + "run picket finish-upgrade"
	case n == 0: // the status is from a host of an earlier release
		older = "all hosts"
	}
	return cause + "install this release on " + older + ", and run picket finish-upgrade"
}

// Release is one release of picketd, with the hosts that run it.
type Release struct {
	Version string   `json:"version"`
	Hosts   []string `json:"hosts"`
}

// Sum returns the status of a fleet. hosts are all hosts in the roster, reachable or not.
func Sum(level uint, hosts []Host) Status {
	s := Status{TypeMeta: metav1.TypeMeta{APIVersion: "picket.io/v1", Kind: "FleetLevel"}, Level: level, Newest: level, Releases: []Release{}}
	releases := map[string][]string{}
	for i, h := range hosts {
		s.Newest = max(s.Newest, h.Level)
		if i == 0 || h.Level < s.Next {
			s.Next = h.Level
		}
		releases[h.Release] = append(releases[h.Release], h.Name)
	}
	s.Next = max(s.Next, level) // a host that returns with an older release does not lower the level
	for _, h := range hosts {
		if h.Level < s.Newest {
			s.HeldBackBy = append(s.HeldBackBy, h.Name)
		}
	}
	slices.Sort(s.HeldBackBy)
	for _, version := range slices.Sorted(maps.Keys(releases)) {
		slices.Sort(releases[version])
		s.Releases = append(s.Releases, Release{Version: version, Hosts: releases[version]})
	}
	slices.SortStableFunc(s.Releases, func(a, b Release) int { return cmp.Compare(len(b.Hosts), len(a.Hosts)) })
	return s
}
