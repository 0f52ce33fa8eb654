package joining

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/expiry"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// enrollTimeout is below the API's timeout for a response.
	enrollTimeout = 90 * time.Second
	// maxBusyPause is the longest pause before a busy door is asked again. The pauses before it take as long together.
	maxBusyPause = 8 * time.Second
)

// join takes a standalone host into the fleet of a token.
func (h *Host) join(ctx context.Context, token join.Token) (m join.Membership, err error) {
	target, err := h.Target(token.Doors)
	if err == nil {
		err = target.checkFleet(token.Fleet)
	}
	if err == nil {
		err = h.checkUnused()
	}
	if err != nil {
		return m, err
	}
	key, err := h.pendingKey()
	if err != nil {
		return m, err
	}
	k, id, err := h.enroll(ctx, token, target.Node, key)
	if err != nil {
		return m, h.explainAddresses(err, token.Doors, target)
	}
	if err := h.probeGossip(ctx, k, target.Node, token.Fleet); err != nil {
		return m, err
	}
	return h.commit(k, id, token.Fleet)
}

// rejoin handles a token on a member. It changes nothing, unless the token makes the host a door, or the fleet refuses the host's
// certificate or soon will.
func (h *Host) rejoin(ctx context.Context, token join.Token, newAuthority bool) (join.Membership, error) {
	id, name, err := h.identity()
	if err != nil {
		return join.Membership{}, err
	}
	if !token.IsOf(id) {
		if err := checkNewAuthority(name, token.Fleet, newAuthority); err != nil {
			return join.Membership{}, err
		}
	}
	m := join.Membership{Host: id.Node(), Fleet: name, Door: id.Door()}
	end, _ := id.Expiry()
	refused := time.Now().After(end) || h.Fleet.IsDeleted() || !token.IsOf(id) || (token.Host != "" && expiry.IsNear(id.Certificate.Leaf, time.Now()))
	used := token.Host == m.Host && (m.Door || pki.TokenOf(id.Given()) == token.ID())
	if !refused && (token.Host == "" || used) {
		return m, nil
	}
	key, err := h.memberKey(id)
	if err != nil {
		return m, err
	}
	k, next, err := h.enroll(ctx, token, m.Host, key)
	if err != nil || (!refused && !next.Door()) {
		return m, err
	}
	if err := h.replaceIdentity(ctx, k, id, next); err != nil {
		return m, err
	}
	if m.Door && !next.Door() {
		if err := remove(h.inPKI(pki.FileRenewKey)); err != nil {
			h.Log.Warn("cannot remove the renewal key, which a plain host must not have; remove it manually", "error", err)
		}
	}
	_ = os.RemoveAll(h.Scratch) // a reboot removes it too
	m.Door, m.Changed = next.Door(), true
	h.Log.Info("this host has a new certificate", "token", token.ID(), "door", m.Door)
	return m, nil
}

// memberKey returns the key with which a member enrolls. Its own key proves that the name is its own, unless it was deleted with that key.
func (h *Host) memberKey(id *pki.Identity) (ed25519.PrivateKey, error) {
	if key, ok := id.Certificate.PrivateKey.(ed25519.PrivateKey); ok && !h.Fleet.IsDeleted() {
		return key, nil
	}
	return h.pendingKey()
}

// identity returns the identity of a member, and the name of its fleet.
func (h *Host) identity() (*pki.Identity, string, error) {
	if !h.Standalone {
		return h.Fleet.Identity(), h.Fleet.Settings.Name, nil
	}
	id, err := pki.ReadIdentity(h.PKI, time.Now())
	if err != nil {
		return nil, "", fmt.Errorf("this host has a fleet certificate, but cannot use it: %w", err)
	}
	return id, fleet.CertifiedFleet(id), nil
}

// pendingKey returns the same key for every attempt, also after a restart: a door reserves a name for the first key that asks for it. The
// key does not survive a reboot, so that it cannot get into a disk image.
func (h *Host) pendingKey() (ed25519.PrivateKey, error) {
	path := filepath.Join(h.Scratch, "key")
	seed, err := os.ReadFile(path)
	if err != nil || len(seed) != ed25519.SeedSize {
		seed = make([]byte, ed25519.SeedSize)
		_, _ = rand.Read(seed) // never fails
		if err := pki.WriteSecret(path, seed, true); err != nil {
			return nil, err
		}
	}
	return ed25519.NewKeyFromSeed(seed), nil
}

// enroll gets the host's files from a door, and verifies them.
func (h *Host) enroll(ctx context.Context, token join.Token, node string, key ed25519.PrivateKey) (kit, *pki.Identity, error) {
	ctx, cancel := context.WithTimeout(ctx, enrollTimeout)
	defer cancel()
	for pause := time.Second; ; pause *= 2 {
		r, err := join.Enroll(ctx, token, node, key, join.Options{Dial: h.Fleet.Wire.Dial})
		if err == nil {
			k := kit{CA: r.Kit.CA, Cert: r.Kit.Pair.Cert, Key: r.Kit.Pair.Key, GossipKeys: r.Kit.Gossip.Text(), RenewKey: r.RenewKey, Seeds: r.Seeds}
			id, err := h.verify(k, node)
			return k, id, err
		}
		if reason := join.ReasonOf(err); pause > maxBusyPause || (reason != join.ReasonRateLimited && reason != join.ReasonUnavailable) {
			return kit{}, nil, err
		}
		if !chans.Sleep(ctx, pause) {
			return kit{}, nil, err
		}
	}
}

// probeGossip returns an error unless a door answers gossip. Without that the host would be a member that never meets its fleet.
func (h *Host) probeGossip(ctx context.Context, k kit, node, fleet string) error {
	target, err := h.Target(k.Seeds)
	if err != nil || target.Probe.Bind == "" {
		return err
	}
	return h.withStaged(k, func(p Paths) error {
		config := cluster.MembershipConfig{Node: node, Fleet: fleet, Gossip: target.Probe}
		config.Gossip.Join, config.Gossip.KeyFile = k.Seeds, p.GossipKeys
		return cluster.ProbeSeeds(ctx, config)
	})
}
