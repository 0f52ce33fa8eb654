package fleet

import (
	"sync"

	"github.com/picketd/picket/internal/fleetinfo"
)

// Describer reports the fleet's name and doors to clients. It is safe for concurrent use after Join.
type Describer struct {
	Fleet *Connection

	// Clients ask with every command, and finding the doors reads the certificates of all hosts. So the names are cached.
	mu      sync.Mutex
	version uint64 // of the roster
	doors   []string
}

// Describe returns the current description.
func (d *Describer) Describe() fleetinfo.Info {
	info := fleetinfo.Info{Name: d.Fleet.Settings.Name, Host: d.Fleet.Settings.Node, Doors: []fleetinfo.Door{}}
	if d.Fleet.Membership == nil {
		return info
	}
	for _, name := range d.doorNames() {
		address, _ := d.Fleet.Membership.API(name)
		info.Doors = append(info.Doors, fleetinfo.Door{Name: name, Address: address})
	}
	return info
}

func (d *Describer) doorNames() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if version := d.Fleet.Roster.Version(); version != d.version || d.doors == nil {
		doors := d.Fleet.Doors().InFleet()
		d.version, d.doors = version, doors[:min(len(doors), fleetinfo.MaxDoors)].Names()
	}
	return d.doors
}
