package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
)

const (
	// Interval is how often Step must be called. It is longer than the second after which new certificate files are in use.
	Interval = 1500 * time.Millisecond
	// probeInterval is how often a host asks the doors that it cannot reach by gossip, and the longest pause between retries.
	probeInterval = 30 * time.Second
	// reportAfter is how long a failure lasts before it is reported. A door may simply not have received the delivery yet.
	reportAfter = 10 * time.Second
	// delayPerHost spreads the requests of a large fleet.
	delayPerHost = 5 * time.Millisecond
	// maxDoors bounds the doors that one Step asks.
	maxDoors = 8
	// maxInstalls bounds the consecutive Steps that install files without a pause, in case picketd cannot load them.
	maxInstalls = 3
)

// Host keeps the certificates and keys of a managed host up to date. It runs outside the loop.
type Host struct {
	Fleet *fleet.Connection
	Log   *slog.Logger
	// ExpectAuthorities is called before ca.crt is replaced, Installed after any file was replaced.
	ExpectAuthorities func(ctx context.Context, authorities [][]byte) error
	Installed         func(ctx context.Context)
	// Report is called with the reason why this host does not follow, or with nil.
	Report func(ctx context.Context, err error)

	version   cluster.Version // of the Secret in this host's store
	followed  cluster.Version // the highest that this host has applied
	confirmed bool            // a door has answered since the last sign that this host may have missed something
	installed bool            // this Step has replaced files

	nextTry, nextProbe time.Time
	failingSince       time.Time
	failedCalls        uint64
	installs           int
	cleared            bool // no failure is reported, not even from before a restart
}

// Step asks the doors if this host has started, if the Secret has changed, or if calls to other hosts fail. It also asks the doors that
// gossip does not reach: they may have other keys.
func (h *Host) Step(ctx context.Context) {
	now := time.Now()
	if o, _ := h.Fleet.Store.Get(secretKey); o.Version != h.version {
		h.version, h.confirmed = o.Version, false
		h.nextTry = now.Add(rand.N(time.Duration(1+len(h.Fleet.Members().Members)) * delayPerHost).Truncate(Interval))
	}
	probe := !now.Before(h.nextProbe)
	if probe {
		failed := h.Fleet.Replication.Stats().FailedCalls
		h.confirmed = h.confirmed && failed == h.failedCalls
		h.failedCalls, h.nextProbe = failed, now.Add(probeInterval)
	}
	if !probe && (h.confirmed || now.Before(h.nextTry)) {
		return
	}
	err := h.askDoors(ctx)
	h.recordResult(ctx, err)
	if !h.installed {
		h.installs = 0
		return
	}
	h.installs++
	if h.installs <= maxInstalls {
		h.nextTry = now
	}
	h.installed = false
	h.Installed(ctx)
}

// recordResult schedules the retry, and reports a failure that lasts.
func (h *Host) recordResult(ctx context.Context, err error) {
	now := time.Now()
	h.confirmed = h.confirmed && err == nil
	if h.confirmed {
		h.failingSince = time.Time{}
	} else {
		h.failingSince = cmp.Or(h.failingSince, now)
		h.nextTry = now.Add(min(now.Sub(h.failingSince)/2, probeInterval))
	}
	switch {
	case err != nil && now.Sub(h.failingSince) >= reportAfter && ctx.Err() == nil:
		h.cleared = false
		h.Report(ctx, fmt.Errorf("this host cannot update its certificates and keys: %w", err))
	case err == nil && !h.cleared:
		h.cleared = true
		h.Report(ctx, nil)
	}
}

// askDoors stops at the first door that has something new, because new files take a moment to be in use.
func (h *Host) askDoors(ctx context.Context) error {
	if h.Fleet.SelfIsDoor() && !h.confirmed {
		// A door that has missed a delivery has an outdated Secret, so it asks the others if this changes nothing.
		if err := h.applyOwn(ctx); h.installed {
			return err
		} else if err != nil {
			return cmp.Or(err, h.askOthers(ctx))
		}
		h.followed = h.version
	}
	return h.askOthers(ctx)
}

// askOthers returns an error only if this host knows that it is outdated, or if a door refuses it. Other conditions report unreachable doors.
func (h *Host) askOthers(ctx context.Context) (failure error) {
	doors := h.listDoors()
	if len(doors) == 0 && h.Fleet.SelfIsDoor() {
		h.confirmed = true
	}
	for _, d := range doors {
		if d.alive && h.confirmed {
			continue
		}
		err := h.askDoor(ctx, d.address)
		if h.installed && err == nil {
			return nil
		}
		if err == nil {
			continue
		}
		h.Log.Debug("cannot fetch keys from a door", "door", d.address, "error", err)
		var refused *refusal
		if h.version.Compare(h.followed) > 0 || (errors.As(err, &refused) && refused.code == http.StatusForbidden) {
			if failure == nil || errors.Is(failure, errNoAnswer) {
				failure = fmt.Errorf("door %s: %w", d.address, err)
			}
		}
		if h.installed {
			break
		}
	}
	if h.confirmed {
		return nil
	}
	return failure
}

// askDoor installs what a door has for this host. If mutual TLS fails, this host may have missed a rotation of the authority.
func (h *Host) askDoor(ctx context.Context, address string) error {
	u, err := askKeys(ctx, h.Fleet, address)
	var refused *refusal
	switch {
	case errors.Is(err, errNoAnswer) || errors.As(err, &refused):
		return err
	case err != nil:
		return h.askToReturn(ctx, address, err)
	case u.Version.Compare(h.version) < 0:
		return errors.New("the door has not received the latest keys yet")
	}
	if err := h.apply(ctx, u); err != nil {
		return err
	}
	h.followed, h.confirmed = u.Version, true
	return nil
}

// askToReturn installs new certificates from a server that this host cannot verify. It returns cause if there are none.
func (h *Host) askToReturn(ctx context.Context, address string, cause error) error {
	u, err := askReturn(ctx, h.Fleet, address)
	if err != nil {
		return err
	}
	next, err := h.Fleet.Identity().Successor(u.Changes, u.Certificate, true, time.Now())
	if err != nil || next.Authorities == nil {
		return cmp.Or(err, cause)
	}
	h.confirmed = false // the gossip keys follow over mutual TLS
	return h.installCertificates(ctx, next)
}

type door struct {
	address string // of its API
	alive   bool
}

// listDoors returns some of the other doors in random order, those that gossip reaches first. A host that knows no other host, because it
// has lost its state, uses its seeds.
func (h *Host) listDoors() []door {
	addresses, members := h.Fleet.Roster.DoorAddresses(), h.Fleet.Members().Members
	delete(addresses, h.Fleet.Settings.Node)
	if len(addresses) == 0 && !h.Fleet.SelfIsDoor() {
		addresses = h.seedAddresses()
	}
	var alive, lost []door
	for _, m := range members {
		if address, ok := addresses[m.Node]; ok && m.Alive {
			alive = append(alive, door{address, true})
			delete(addresses, m.Node)
		}
	}
	for address := range maps.Values(addresses) {
		lost = append(lost, door{address: address})
	}
	return slices.Concat(pick(alive, maxDoors/2), pick(lost, maxDoors/2))
}

func pick(doors []door, n int) []door {
	rand.Shuffle(len(doors), func(i, j int) { doors[i], doors[j] = doors[j], doors[i] })
	return doors[:min(n, len(doors))]
}

// seedAddresses assumes that the seeds serve their API on the same port as this host.
func (h *Host) seedAddresses() map[string]string {
	own, _ := h.Fleet.Membership.API(h.Fleet.Settings.Node)
	_, port, _ := net.SplitHostPort(own)
	text, _ := os.ReadFile(filepath.Join(h.Fleet.Settings.PKIDir, pki.FileSeeds)) // a host without seeds has nobody to ask
	addresses := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if host, _, err := net.SplitHostPort(strings.TrimSpace(line)); err == nil && port != "" && !strings.HasPrefix(host, "#") {
			addresses[line] = net.JoinHostPort(host, port)
		}
	}
	return addresses
}
