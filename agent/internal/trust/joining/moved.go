package joining

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/file"
)

// findMovedDoors makes the doors of a token the seeds of a member that has lost all other doors, as after a site was renumbered. It
// changes nothing unless the fleet answers at a new address. picketd need not restart.
func (h *Host) findMovedDoors(ctx context.Context, text string) (found bool, err error) {
	token, err := join.Parse(text)
	if err != nil {
		return false, nil //nolint:nilerr // the request has the files of a door
	}
	settings := h.Fleet.Settings
	others := h.Fleet.Doors().InFleet().Except(settings.Node)
	if len(others) == 0 || len(others.Reachable()) > 0 {
		return false, nil
	}
	seeds := h.newSeeds(ctx, token)
	if len(seeds) == 0 {
		return false, nil
	}

	keys, err := os.ReadFile(h.GossipKeys)
	if err == nil {
		err = h.probeGossip(ctx, kit{GossipKeys: keys, Seeds: seeds}, settings.Node, settings.Name)
	}
	if err != nil {
		h.Log.Warn("the doors of the token do not answer; keeping the known addresses", "error", err)
		return false, nil
	}

	if path := h.inPKI(pki.FileSeeds); file.Exists(path) {
		if err := file.Replace(path, []byte(strings.Join(seeds, "\n")+"\n"), 0o644); err != nil {
			return false, fmt.Errorf("cannot save the new addresses of the doors: %w", err)
		}
	}
	h.Fleet.Membership.SetJoin(slices.Concat(seeds, settings.Gossip.Join)) // cluster.join may not use that file
	h.Log.Info("the doors have new addresses", "seeds", seeds)
	return true, nil
}

// newSeeds returns the gossip addresses of a token's doors that this host does not dial yet. A token has only the ports of the API, so
// the doors are assumed to gossip on the same port as this host.
func (h *Host) newSeeds(ctx context.Context, token join.Token) (seeds []string) {
	known := cluster.SeedAddresses(ctx, h.Fleet.Settings.Gossip.Join)
	for _, door := range h.Fleet.Doors() {
		known = append(known, door.Gossip)
	}
	port := h.Network().GossipPort
	for _, door := range token.Doors {
		host, _, _ := net.SplitHostPort(door)
		for _, seed := range cluster.SeedAddresses(ctx, []string{net.JoinHostPort(host, port)}) {
			if !slices.Contains(known, seed) {
				seeds = append(seeds, seed.String())
			}
		}
	}
	return seeds
}
