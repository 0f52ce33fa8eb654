// Package pki issues, reads and serves a fleet's certificates: one authority for the fleet, and a certificate for every host and user. All
// keys are ed25519, except those for browsers. A role is an organization in the certificate, so the holder of the authority's key grants
// permissions without contacting any host.
//
// A certificate directory holds
//
//	ca.crt      the trusted authorities; more than one during a rotation
//	ca.key      the authority's key; only where certificates are issued
//	host.crt    this host's certificate, for its server and for calls to other hosts
//	host.key
//	admin.crt   a user's certificate, created only by FirstStart
//	admin.key
//	gossip.keys the keys that encrypt gossip, the same on all hosts
//	renew.key   renews host certificates; only on the few hosts that do so
//
// Init creates the administrator's directory (ca.crt, ca.key, gossip.keys, and issued.jsonl, the record of issued certificates),
// HostKit.Write a host's directory (ca.crt, host.crt, host.key, gossip.keys), and FirstStart the directory of a single-host fleet. Files
// are replaced atomically; keys have mode 0600.
package pki

import (
	"fmt"

	"github.com/picketd/picket/internal/protocol/wellknown"
)

// The files of a directory of certificates.
const (
	FileCA       = "ca.crt"
	FileCAKey    = "ca.key"
	FileHost     = "host.crt"
	FileHostKey  = "host.key"
	FileAdmin    = "admin.crt"
	FileAdminKey = "admin.key"
)

// The organizations of host certificates. A door may write objects for the fleet and forward users' calls.
const (
	GroupHosts = "picket:hosts"
	GroupDoors = "picket:doors"
)

// AnnotationDoor is on every Node: "true" for a door, "false" for a plain host. The fleet derives it from the host's certificate.
const AnnotationDoor = wellknown.AnnotationDoor

// Role is the organization of a user's certificate. Each role includes the permissions of the roles listed before it.
type Role string

// The roles of users.
const (
	Viewer   Role = "picket:viewers"
	Operator Role = "picket:operators"
	Admin    Role = "picket:admins"
)

// ParseRole reads viewer, operator or admin.
func ParseRole(s string) (Role, error) {
	switch s {
	case "viewer":
		return Viewer, nil
	case "operator":
		return Operator, nil
	case "admin":
		return Admin, nil
	}
	return "", fmt.Errorf("unknown role %q: use viewer, operator or admin", s)
}
