package fleetlevel

// The functions in this file test the level that a single host reports, not the fleet level. They exist only for compatibility with
// 827c5cd (level 0) and f29c854 (level 6). No new feature may use them, and later levels get no such function: use Features.EnabledAt.

// HostBelow6 reports whether a host runs the first release. f29c854 uses waves, pinned tags and image sharing as soon as the hosts concerned
// support them, without a raise, and a mixed fleet must agree on that. Such a host also drops unknown fields and cannot confirm a deletion.
func HostBelow6(hostLevel uint) bool { return hostLevel < uint(Level6) }

// HostBelow7 reports whether a host runs f29c854 or the first release. Such a host stores a fallback image like a confirmed digest, may
// write the last stage of an update too early, and has no request to confirm a revocation.
func HostBelow7(hostLevel uint) bool { return hostLevel < uint(Level7) }
