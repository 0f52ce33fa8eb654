package report

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cluster/pki"
)

// A fleet needs a second door in case the first is down. Each further door is another host whose theft compromises the whole fleet.
const (
	// MaxDoors is the number of doors that is enough for every fleet.
	MaxDoors   = 5
	smallFleet = 7 // in a fleet of up to this size, all hosts may be doors
)

// DoorStatus lists the hosts that can write for the fleet and have all of its Secrets. Their number does not affect Status.OK.
type DoorStatus struct {
	Hosts  []string `json:"hosts"`
	Advice string   `json:"advice,omitempty"`
}

// addDoors adds the hosts that can write for the fleet.
func (s *Status) addDoors(nodes []corev1.Node) {
	doors, known := []string{}, false
	for _, n := range nodes {
		door, ok := n.Annotations[pki.AnnotationDoor]
		known = known || ok
		if door == "true" {
			doors = append(doors, n.Name)
		}
	}
	if known {
		s.Doors = &DoorStatus{Hosts: doors, Advice: adviseDoors(doors, len(nodes))}
	}
}

// adviseDoors returns advice on the number of doors; "" if the number is reasonable.
func adviseDoors(doors []string, hosts int) string {
	switch {
	case len(doors) > MaxDoors && hosts > smallFleet:
		return fmt.Sprintf("%d of %d hosts can write for the fleet and read all Secrets, and three to five are enough: "+
			"picket pki host NAME --door=false makes the certificate of a plain host", len(doors), hosts)
	case len(doors) == 1 && hosts > 1:
		return fmt.Sprintf("only %s can write for the fleet, and nobody can while it is down: "+
			"picket token create --door=NAME --address=ADDRESS --dir=DIRECTORY, with the fleet's ca.key, prints the token for a second door", doors[0])
	case len(doors) == 0:
		return "no host can write for the fleet: picket pki host NAME --door=true makes the certificate of one that can"
	}
	return ""
}
