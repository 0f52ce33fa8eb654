// Package fleetinfo defines what agents report to clients about a fleet: its name, the addresses of its doors, and the reboots of hosts.
package fleetinfo

// MaxDoors limits Info.Doors, because every host of a large fleet may be a door.
const MaxDoors = 16

// Info describes a fleet as one of its hosts knows it. route.Fleet serves it.
type Info struct {
	Name string `json:"name"`
	// Host is the name of the responding host.
	Host string `json:"host,omitempty"`
	// Doors is sorted by name. It includes doors that are down, but none that left or were deleted.
	Doors []Door `json:"doors"`
}

// Door is a host that can write for the fleet.
type Door struct {
	Name string `json:"name"`
	// Address is the HOST:PORT at which other hosts reach its API; "" if the door has been down since the responding agent started.
	Address string `json:"address,omitempty"`
}
