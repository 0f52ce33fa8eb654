package daemonset

import (
	"strconv"
	"strings"

	"github.com/google/uuid"
	"k8s.io/apimachinery/pkg/types"
)

// uidSpace is the UUIDv5 name space of all uids that picket creates. A change of it would give every object a new identity.
var uidSpace = uuid.NewSHA1(uuid.NameSpaceDNS, []byte("picket.io"))

// UID returns the uid of a replicated object. It is the same on every host, and changes if the object is deleted and created again.
// birth is the generation of the write that created the object.
func UID(kind, namespace, name string, birth uint64) types.UID {
	return types.UID(deriveUUID(kind, namespace, name, strconv.FormatUint(birth, 10)).String())
}

// deriveUUID returns a UUIDv5 of parts. A NUL separates them: no name, kind or uid contains one.
func deriveUUID(parts ...string) uuid.UUID {
	return uuid.NewSHA1(uidSpace, []byte(strings.Join(parts, "\x00")))
}
