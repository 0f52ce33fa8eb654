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
)

const (
	// Known is the highest level that this release supports.
	Known = 13
	// Previous is the level of the last release. No earlier release runs beside this one, see Hold.
	Previous = 12
	// Lowest is the lowest level at which a fleet runs. A fleet of the last release stays there until its own upgrade is finished. A host
	// that has stored a lower level, or none, behaves as at this level.
	Lowest = 11
	// Guarded is the level from which restricted labels come only from the API. Below it, a stored fleet still takes them from the
	// configuration of its hosts.
	Guarded = 2
)

// Features identifies the formats and features that one release has introduced. Its value is the level of that release.
type Features uint

// Level13 has the additions of this release, such as revisions that include every Secret.
const Level13 Features = 13

// EnabledAt reports whether a fleet at the given level may use the features.
func (f Features) EnabledAt(fleetLevel uint) bool { return fleetLevel >= uint(f) }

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
	// Hold is set while this host applies no changes, because the upgrade from an earlier release than the last is incomplete.
	Hold *Hold `json:"hold,omitempty"`
}

// Outdated returns the hosts that have reported a level below Newest.
func (s Status) Outdated() []string {
	return slices.DeleteFunc(slices.Clone(s.HeldBackBy), func(name string) bool { return slices.Contains(s.Unreported, name) })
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
