package objects

import (
	"encoding/json"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
)

// The fleet level (package fleetlevel) is a stored object that only doors write. The upper bits of its generation are the level, so that a
// lower level never replaces a higher level. The lower bits leave room for re-signing.
const (
	LevelKey   = "FleetLevel//fleet"
	levelShift = 20
)

type levelObject struct {
	metav1.TypeMeta `json:",inline"`
	Release         string    `json:"release"`         // the release that raised the fleet level, and therefore supports it
	Fleet           types.UID `json:"fleet,omitempty"` // see FleetID
}

// NewLevel returns the write that raises the fleet level; release is this picketd's. Doors that raise at the same time write the same
// version. The first release does not know this kind, and logs "cannot read FleetLevel//fleet: ... kind ... of ... is not known"; the
// apiVersion turns that message into an instruction.
func NewLevel(level uint, release, author string, fleet types.UID) (cluster.Write, error) {
	object, err := json.Marshal(levelObject{
		TypeMeta: metav1.TypeMeta{Kind: "FleetLevel", APIVersion: fmt.Sprintf("picketd %s or later, which is to be installed on this host,", release)}, Release: release,
		Fleet: fleet,
	})
	if err != nil {
		return cluster.Write{}, err
	}
	text, err := json.Marshal(Body{Object: object})
	return cluster.Write{Key: LevelKey, Body: text, Author: author, Version: &cluster.Version{Generation: uint64(level) << levelShift}}, err
}

// RaisedBy returns the release that raised the fleet level, for messages.
func RaisedBy(o cluster.Object) string { return readLevel(o).Release }

// FleetID returns the ID that a fleet gets with level 8; "" before.
func FleetID(store Getter) types.UID {
	o, _ := store.Get(LevelKey)
	return readLevel(o).Fleet
}

func readLevel(o cluster.Object) levelObject {
	var b Body
	raised := levelObject{Release: "of a newer release"}
	if json.Unmarshal(o.Body, &b) == nil {
		_ = json.Unmarshal(b.Object, &raised) // a later release may change these fields: an error does not matter
	}
	return raised
}

// LevelOf returns the fleet level in the object with LevelKey.
func LevelOf(o cluster.Object) uint { return uint(o.Version.Generation >> levelShift) }
