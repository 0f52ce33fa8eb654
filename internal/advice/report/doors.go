package report

import (
	"fmt"
	"net"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/statusof"
)

// A fleet needs a second door in case the first is down. Each further door is another host whose theft compromises the whole fleet.
const (
	// MaxDoors is the number of doors that is enough for every fleet.
	MaxDoors   = 5
	smallFleet = 7 // in a fleet of up to this size, all hosts may be doors
)

// DoorStatus lists the hosts that can write for the fleet and have all of its Secrets. Their number does not affect Status.OK.
type DoorStatus struct {
	Hosts   []string `json:"hosts"`
	Advice  string   `json:"advice,omitempty"`
	Command string   `json:"command,omitempty"` // follows the advice
	// PlainHost is the responding host if it is a plain host, which cannot run most suggested commands or read the pods of other hosts.
	PlainHost string `json:"-"`
}

// addDoors adds the hosts that can write for the fleet. self is the responding host.
func (s *Status) addDoors(nodes []corev1.Node, self string) {
	doors, known, plain := []string{}, false, ""
	for _, n := range nodes {
		door, ok := n.Annotations[pki.AnnotationDoor]
		known = known || ok
		if door == "true" {
			doors = append(doors, n.Name)
		} else if ok && n.Name == self {
			plain = self
		}
	}
	if known {
		s.Doors = &DoorStatus{Hosts: doors, PlainHost: plain}
		s.Doors.Advice, s.Doors.Command = adviseDoors(doors, len(nodes))
	}
}

// adviseDoors returns advice on the number of doors and the command that follows it; "" if the number is reasonable.
func adviseDoors(doors []string, hosts int) (advice, command string) {
	switch {
	case len(doors) > MaxDoors && hosts > smallFleet:
		return fmt.Sprintf("%d of %d hosts are doors, which accept writes and hold all Secrets. Three to five are enough.", len(doors), hosts),
			"picket pki host NAME --door=false  # creates a certificate that makes a door a plain host"
	case len(doors) == 1 && hosts > 1:
		return doors[0] + " is the only door, so you cannot change the fleet while it is down. Add another door.",
			strings.ReplaceAll(makeDoor, "HOST", "NAME")
	case len(doors) == 0:
		return "the fleet has no door, so no host accepts writes.", "picket pki host NAME --door=true  # creates a certificate for a door"
	}
	return "", ""
}

// makeDoor makes a host a door, or gives a door a new certificate. It needs no other door.
const makeDoor = "picket pki door HOST --address=ADDRESS --dir=picket-fleet | ssh HOST picket join -"

// withAddress replaces ADDRESS in a command with the IP address of a host.
func withAddress(command string, n *corev1.Node) string {
	for _, a := range n.Status.Addresses {
		if ip := net.ParseIP(a.Address); ip != nil {
			return strings.ReplaceAll(command, "ADDRESS", ip.String())
		}
	}
	return command
}

// addLostDoors adds a problem if the responding host reaches no door. The commands of most other problems need one.
func (s *Status) addLostDoors(nodes []corev1.Node, self string) {
	var doors []string
	var own *corev1.Node
	for i := range nodes {
		switch n := &nodes[i]; {
		case n.Annotations[pki.AnnotationDoor] == "true":
			if statusof.Node(n, corev1.NodeReady).Status != corev1.ConditionUnknown || IsRebooting(n) {
				return
			}
			doors = append(doors, n.Name)
		case n.Name == self && statusof.Node(n, condition.CertificateProblem.Type).Status == "": // otherwise the fault is probably its own
			own = n
		}
	}
	if own != nil && len(doors) > 0 {
		s.add(Problem{
			Hosts: doors, Reason: reasons.NoDoorReachable,
			Message: "no door is reachable, so you cannot change the fleet. Only if all doors are permanently lost, make this host a door",
			Command: strings.ReplaceAll(withAddress(makeDoor, own)+"  # without the CA directory, run on HOST: picket init --recover", "HOST", self),
		})
	}
}
