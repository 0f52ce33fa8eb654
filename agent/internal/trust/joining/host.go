// Package joining takes a standalone host into a fleet, for picket init, picket join and the token file. It checks everything that it can
// before it writes a file, and then asks for a restart: picketd chooses its certificates, addresses and state file at its start. It runs
// outside the loop.
package joining

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/file"
)

// ErrRestart is returned by Host.Run when the host has new certificates.
var ErrRestart = errors.New("this host has new certificates, so picketd must restart; containers keep running")

// Paths are the files and directories of the host.
type Paths struct {
	PKI        string // api.pki
	GossipKeys string // cluster.gossipKeys
	TokenFile  string
	Scratch    string // a directory that does not survive a reboot
}

func (p Paths) inPKI(name string) string { return filepath.Join(p.PKI, name) }

// Target is the configuration that a standalone host will have in a fleet.
type Target struct {
	Node    string
	Fleet   string // cluster.name; "" unless it is configured
	Network join.Network
	// Probe has the addresses and the profile with which the host can ping its seeds now. Its Bind is empty if it cannot.
	Probe cluster.GossipConfig
}

// Config connects a Host to its agent. All functions are safe for concurrent use.
type Config struct {
	Paths
	Log   *slog.Logger
	Fleet *fleet.Connection
	// Standalone is true if the agent runs with an authority of its own.
	Standalone bool
	// Target returns the configuration with the given seeds, or why picketd could not start with it.
	Target func(seeds []string) (Target, error)
	// Node returns a host's Node, or nil.
	Node func(name string) *corev1.Node
	// Network describes how other hosts reach a member.
	Network func() join.Network
	// PodSubnets are those of runtime.podCIDR.
	PodSubnets []netip.Prefix
	// PodRangeOverlap describes another network that the host's pod range overlaps; "" if there is none.
	PodRangeOverlap func() string
	// StateCreated is when the state file was created.
	StateCreated time.Time
	// ExpectAuthorities is called before ca.crt is replaced, so that the state stays in use.
	ExpectAuthorities func(ctx context.Context, authorities [][]byte) error
	// Report sets the condition about the token file; "" removes it.
	Report func(ctx context.Context, message string)
}

// Host is this host's side of joining.
type Host struct {
	Config
	turn      chan struct{} // held during an attempt
	checks    chan struct{} // one element for each running ServeCheck
	restart   chan struct{} // closed when picketd must restart
	once      sync.Once
	resetting atomic.Bool
}

// New returns a Host.
func New(c Config) *Host {
	return &Host{Config: c, turn: make(chan struct{}, 1), checks: make(chan struct{}, maxChecks), restart: make(chan struct{})}
}

// Enter creates a fleet or joins one. After an error the host is unchanged.
func (h *Host) Enter(ctx context.Context, r join.MembershipRequest) (m join.Membership, err error) {
	select {
	case h.turn <- struct{}{}:
		defer func() { <-h.turn }()
	case <-ctx.Done():
		return m, ctx.Err()
	}
	m, err = h.enter(ctx, r)
	if err == nil && (m.Changed || h.Standalone) {
		h.once.Do(func() { close(h.restart) })
	} else if err == nil {
		m.Changed, err = h.findMovedDoors(ctx, r.Token)
	}
	return m, err
}

func (h *Host) enter(ctx context.Context, r join.MembershipRequest) (join.Membership, error) {
	doorKit, err := join.ParseKit(r.Token)
	switch {
	case err != nil:
		return join.Membership{}, err
	case doorKit != nil:
		if h.isMember() && !r.Recover {
			doorKit.Seeds = nil // its own seeds decide which address it uses
		}
		return h.becomeDoor(ctx, kit(*doorKit), r.Recover)
	case r.Founder != nil && r.Recover:
		return h.becomeDoor(ctx, kit(*r.Founder), true)
	case r.Founder != nil:
		return h.found(*r.Founder)
	}
	token, err := join.Parse(r.Token)
	if err != nil {
		return join.Membership{}, err
	}
	if h.isMember() {
		return h.rejoin(ctx, token, r.Recover)
	}
	return h.join(ctx, token)
}

// isMember reports whether the host runs with a fleet's certificates, or will after a restart.
func (h *Host) isMember() bool { return !h.Standalone || file.Exists(h.inPKI(pki.FileHost)) }

// found makes this host the first host of a fleet.
func (h *Host) found(f join.Founder) (join.Membership, error) {
	if h.isMember() {
		return join.Membership{}, fmt.Errorf("this host is already in a fleet: %s exists", h.inPKI(pki.FileHost))
	}
	target, err := h.Target(f.Seeds)
	if err != nil {
		return join.Membership{}, err
	}
	id, err := h.verify(kit(f), target.Node)
	if err == nil {
		err = target.checkFleet(fleet.CertifiedFleet(id))
	}
	if err != nil {
		return join.Membership{}, err
	}
	return h.commit(kit(f), id, fleet.CertifiedFleet(id))
}

func (t Target) checkFleet(name string) error {
	if t.Fleet != "" && t.Fleet != name {
		return fmt.Errorf("cluster.name is %s, but the fleet is called %s: remove cluster.name from picketd.yaml", t.Fleet, name)
	}
	return nil
}

// BeginReset makes Run return. The agent then resets the host.
func (h *Host) BeginReset() {
	h.resetting.Store(true)
	h.once.Do(func() { close(h.restart) })
}

// IsResetting reports whether BeginReset was called.
func (h *Host) IsResetting() bool { return h.resetting.Load() }
