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
		return fmt.Sprintf("%d of %d hosts are doors, which accept writes and hold all Secrets. Three to five doors are enough. "+
			"To create a certificate that makes a door a plain host, run: picket pki host NAME --door=false", len(doors), hosts)
	case len(doors) == 1 && hosts > 1:
		return fmt.Sprintf("%s is the only door (a host that accepts writes), so you cannot change anything while it is down. "+
			"To create a join token for a second door, run this where the fleet's ca.key is: picket token create --door=NAME --address=ADDRESS --dir=DIRECTORY", doors[0])
	case len(doors) == 0:
		return "the fleet has no door, so no host accepts writes. To create a certificate for a door, run: picket pki host NAME --door=true"
	}
	return ""
}
