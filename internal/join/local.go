package join

import "time"

// MembershipRequest asks an agent to enter a fleet. Either Token or Founder is set.
type MembershipRequest struct {
	Token   string   `json:"token,omitempty"`
	Founder *Founder `json:"founder,omitempty"`
	// Recover lets a member replace its authority with another one of the same fleet name, and keep its state.
	Recover bool `json:"recover,omitempty"`
}

// Founder has the files of the first host of a fleet.
type Founder struct {
	CA         []byte `json:"ca"`
	Cert       []byte `json:"cert"`
	Key        []byte `json:"key"`
	GossipKeys []byte `json:"gossipKeys"`
	RenewKey   []byte `json:"renewKey"`
	// Seeds has the host's own gossip address, so that it keeps using that address. It is empty if the configuration sets the address.
	Seeds []string `json:"seeds,omitempty"`
}

// Membership describes a host and its fleet.
type Membership struct {
	Host string `json:"host"`
	// Fleet is empty if the host has no certificates of a fleet.
	Fleet string `json:"fleet,omitempty"`
	Door  bool   `json:"door,omitempty"`

	// NotReady is why a member is not Ready in its fleet; "" if it is. Only GET sets it.
	NotReady string `json:"notReady,omitempty"`
	// PodRangeOverlap describes another network that the pod range of a member overlaps. Only GET sets it.
	PodRangeOverlap string `json:"podRangeOverlap,omitempty"`
	// Network is set by GET.
	Network Network `json:"network,omitzero"`

	// StateCreated changes when the host is reset. Only GET sets it.
	StateCreated time.Time `json:"stateCreated,omitzero"`

	// Changed reports whether a POST has written files. picketd then restarts.
	Changed bool `json:"changed,omitempty"`
	// LocalObjects is the number of objects that were applied to the host before a POST took it into its first fleet.
	LocalObjects int `json:"localObjects,omitempty"`
}

// Network describes how other hosts will reach a host once it is in a fleet.
type Network struct {
	// Address is the IP or name of the API.
	Address    string `json:"address"`
	APIPort    string `json:"apiPort"`
	GossipPort string `json:"gossipPort"`
	// Choices lists the IPs that may replace Address. It is empty if the configuration sets an address.
	Choices []string `json:"choices,omitempty"`
	// Likely lists the Choices that a fleet may be meant to use: it omits loopback and the bridges of containers.
	Likely []string `json:"likely,omitempty"`
}

// ChangeAddressCommand gives the only door of a new fleet another address. Objects and pods stay.
const ChangeAddressCommand = "picket init --recover --address=IP --dir=NEW_DIRECTORY"
