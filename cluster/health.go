package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
	"unicode"

	"github.com/picketd/picket/cluster/internal/streak"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/sys/chans"
)

// Every host reports its own failed attempts. A host that cannot send its report appears in the report of the host that checks it. Each
// attempt starts, extends or ends a streak of failures (package streak), and the monitor turns lasting streaks into Health.

const (
	// confirmAfter is how long attempts must fail before that is reported. Gossip marks a host failed sooner if it restarts or stalls.
	confirmAfter = 12 * time.Second
	// reviewEvery is the pause between two reviews while any streak is open.
	reviewEvery = time.Second
	// maxCause bounds the length of a cause, which may come from another host.
	maxCause = 300
)

// Health describes the lasting problems between this host and the fleet. Each string is a message with cause and fix, or empty.
// JoinFailing and Unreachable begin with the name of the host that probably has the fault, and a colon.
type Health struct {
	NotJoined   string // this host finds no other host of the fleet
	JoinFailing string // another host tries to join and cannot
	Unreachable string // hosts that are alive do not answer on one of their ports
	Outdated    string // other hosts have objects that this host does not get or does not accept

	// ClockOffset is how far this host's clock is ahead of the clocks of most other hosts; 0 if they differ by 30 seconds or less.
	ClockOffset time.Duration

	joinFailing, unreachable finding.Finding
}

// Findings returns the facts behind the messages JoinFailing and Unreachable.
func (h Health) Findings() (joinFailing, unreachable finding.Finding) {
	return h.joinFailing, h.unreachable
}

// Health returns the current problems. Membership.Changes signals when they have changed.
func (r *Replication) Health() Health {
	if h := r.monitor.health.Load(); h != nil {
		return *h
	}
	return Health{}
}

// Isolated reports whether the fleet has other hosts, or this host looks for some, and none of them would receive a write now.
func (r *Replication) Isolated() bool {
	m := r.config.Membership
	if len(r.scheduler.neighbours()) > 0 {
		return r.monitor.links.allFailed.Load()
	}
	members, known := m.otherMembers()
	return members > 0 || (!known && m.hasOthers() && len(m.joins.failures.All())+len(m.members.aliveUnlisted()) > 0)
}

// monitor maintains the Health of a host.
type monitor struct {
	links   linkChecker
	joins   joinChecker
	objects objectChecker
	health  atomic.Pointer[Health]
}

// run reviews the streaks while there are any. Otherwise it sleeps until the next check of a link, or until something fails.
func (o *monitor) run(ctx context.Context, m *Membership) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for last := (Health{}); ; {
		select {
		case <-ctx.Done():
			return
		case <-m.reviewHealth:
		case <-timer.C:
		}
		h, open := o.checkHealth(ctx, m)
		if h != last {
			last = h
			o.health.Store(&h)
			chans.Signal(m.changes)
		}
		chans.Sleep(ctx, reviewEvery+m.overload.largeFleetPatience())
		timer.Reset(time.Until(o.links.nextCheck))
		if open {
			timer.Reset(0)
		}
	}
}

// checkHealth runs the checks that are due. open reports whether any streak is open.
func (o *monitor) checkHealth(ctx context.Context, m *Membership) (h Health, open bool) {
	if own, _ := m.roster.Standing(m.config.Node); own.State >= RosterLeft { // other hosts refuse it, as they should
		o.links.nextCheck = time.Now().Add(linkCheckInterval)
		return Health{}, false
	}
	var opened [4]bool
	h.unreachable, opened[0] = o.links.reviewLinks(ctx)
	h.NotJoined, opened[1] = o.joins.reviewOwn(ctx)
	h.joinFailing, opened[2] = o.joins.reviewOthers()
	h.Outdated, opened[3] = o.objects.describeFailures(o.links.isFailing)
	h.ClockOffset = o.links.r.clock.review(ctx, o.links.r)
	h.Unreachable, h.JoinFailing = finding.Message(h.unreachable), finding.Message(h.joinFailing)
	return h, slices.Contains(opened[:], true)
}

// Causes for which the fix differs.
const (
	causeTimeout = "timeout"
	causeRefused = "connection refused"
	causeClosed  = "the connection was closed"
)

// causeOf returns a short description of an error. It omits what differs between attempts, such as ports and times: every change of
// a message is replicated to all hosts.
func causeOf(err error) string {
	var (
		timeout interface{ Timeout() bool }
		lookup  *net.DNSError
		errno   syscall.Errno
		op      *net.OpError
		invalid x509.CertificateInvalidError
		verify  *tls.CertificateVerificationError
	)
	switch {
	case errors.As(err, &lookup):
		return fmt.Sprintf("lookup %s: %s", lookup.Name, sanitizeLine(lookup.Err[strings.LastIndex(lookup.Err, ": ")+1:]))
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		return causeTimeout
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return causeClosed
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return "its certificate has expired or is not valid yet"
	case errors.As(err, &verify):
		return sanitizeLine(verify.Err.Error())
	case errors.As(err, &op) && errors.As(err, &errno):
		return errno.Error()
	}
	return sanitizeLine(err.Error())
}

// sanitizeLine returns a text as one line of at most maxCause bytes.
func sanitizeLine(text string) string {
	text = strings.ToValidUTF8(text[:min(len(text), maxCause)], "")
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " ")
}

// andMore returns the suffix for a message that names the first of several streaks. It omits their number, which would change too often.
func andMore(streaks []streak.Streak, what string) string {
	if len(streaks) < 2 {
		return ""
	}
	return " and other " + what
}
