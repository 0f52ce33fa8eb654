package pruner

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/prune"
	"github.com/picketd/picket/internal/spec/decodelimit"
)

const (
	// PathInventory serves a door's prune.Inventory to other doors.
	PathInventory = cluster.PeerPath + "manifests"
	// askTimeout limits the wait for all doors, and rescanTimeout does so if they read their directories first.
	askTimeout    = 3 * time.Second
	rescanTimeout = 10 * time.Second
	// maxParallel is how many doors are asked at once.
	maxParallel = 16
)

// listDoors returns the doors that have not left the fleet, with an Error for those that are known to be down. announced reports whether
// one of them has dropped objects. It runs in the loop.
func (p *Pruner) listDoors() (doors []prune.Door, announced bool) {
	doors = []prune.Door{{Name: p.Node.Name}}
	for _, s := range p.Fleet.Doors().Except(p.Node.Name) {
		door := prune.Door{Name: s.Node}
		if !s.Alive {
			door.Error = "it is unreachable"
		}
		if n := p.Hosts.Nodes[s.Node]; n != nil && n.Report.HasDropped {
			announced = true
		}
		doors = append(doors, door)
	}
	return doors, announced
}

// askDoors adds the answer of each door that has no Error yet.
func (p *Pruner) askDoors(ctx context.Context, doors []prune.Door, rescan bool) {
	timeout := askTimeout
	if rescan {
		timeout = rescanTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var group errgroup.Group
	group.SetLimit(maxParallel)
	for i := range doors {
		if door := &doors[i]; door.Error == "" {
			group.Go(func() error {
				var err error
				door.Inventory, err = p.fetchInventory(ctx, door.Name, rescan)
				door.Error = nodes.MessageOf(err)
				return nil
			})
		}
	}
	_ = group.Wait() // the errors are in doors
}

func (p *Pruner) fetchInventory(ctx context.Context, door string, rescan bool) (*prune.Inventory, error) {
	if door == p.Node.Name {
		return p.takeInventory(ctx, rescan), nil
	}
	inventory, path := &prune.Inventory{}, fmt.Sprintf("%s?%s=%t", PathInventory, prune.ParamRescan, rescan)
	err := p.Fleet.Call(ctx, door, fleet.Request{Method: http.MethodPost, Path: path, Into: inventory, MaxBytes: decodelimit.Collection.Bytes})
	if err != nil {
		return nil, err
	}
	return inventory, nil
}

// ServeInventory lists the manifest files of this host.
func (p *Pruner) ServeInventory(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(p.takeInventory(r.Context(), r.URL.Query().Get(prune.ParamRescan) == "true")) // the caller reports a failure
}

// takeInventory returns the inventory of this host. It never makes the first scan, which must wait until the agent has caught up with the
// fleet.
func (p *Pruner) takeInventory(ctx context.Context, rescan bool) *prune.Inventory {
	inventory := &prune.Inventory{Directory: p.Directory.Path, Changing: true}
	if _, started := p.Directory.LastScan(); !started || (rescan && p.Directory.ScanNow(ctx) != nil) {
		return inventory
	}
	scan, _ := p.Directory.LastScan()
	stored := p.Store.All()
	inventory.Objects = hashObjects(stored)
	inventory.InEffect = hashObjects(slices.DeleteFunc(stored, p.Fleet.IsObsolete))
	inventory.Missing, inventory.Changing, inventory.Quiet = scan.Missing, scan.Changing, time.Since(scan.ChangedAt)
	inventory.Error = nodes.Shorten(scan.Error)
	defined := map[manifest.Ref]bool{}
	for _, ref := range scan.Objects {
		if !defined[ref] {
			defined[ref] = true
			inventory.Defined = append(inventory.Defined, prune.Ref(ref))
		}
	}
	inventory.Truncated = len(inventory.Defined) > prune.MaxObjects
	inventory.Defined = inventory.Defined[:min(len(inventory.Defined), prune.MaxObjects)]
	dropped := p.Files.Dropped()
	inventory.Dropped = dropped[:min(len(dropped), prune.MaxObjects)] // the others follow when these are deleted
	return inventory
}
