package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/cluster/pki"
)

// maxUnconfirmedListed is how many hosts that have not confirmed get a message of their own. Doors come first.
const maxUnconfirmedListed = 20

// Confirmations implements api.Confirmations. It does not use the loop, so any goroutine may call it.
type Confirmations struct{ Fleet *Connection }

// ConfirmRevocation asks every host: users can connect to plain hosts too.
func (c Confirmations) ConfirmRevocation(ctx context.Context, r api.Revocation) []metav1.StatusCause {
	key := objects.RevocationOfUser(r.User)
	if r.Serial != "" {
		key = objects.RevocationOfSerial(r.Serial)
	}
	return c.statusCauses("the revocation", c.Fleet.Replication.ConfirmObject(ctx, key, c.listConfirmers(true)))
}

// ConfirmDeletion asks the doors. It asks plain hosts only if the deleted host is a door: a plain host can get little from them.
func (c Confirmations) ConfirmDeletion(ctx context.Context, node string) []metav1.StatusCause {
	hosts := c.listConfirmers(c.Fleet.IsDoor(node))
	var first []cluster.Confirmation // the first release has no request that shows its roster
	hosts = slices.DeleteFunc(hosts, func(h cluster.Confirmer) bool {
		if level, known := c.levelOf(h.Node); !known || !fleetlevel.HostBelow6(level) {
			return false
		}
		first = append(first, cluster.Confirmation{Node: h.Node, Err: errCannotConfirm})
		return true
	})
	return c.statusCauses("the deletion of "+node, append(c.Fleet.Replication.ConfirmDeletion(ctx, node, hosts), first...))
}

var errCannotConfirm = errors.New("its picketd is too old to confirm")

// listConfirmers returns the doors of the fleet, followed by the plain hosts if plain is set.
func (c Confirmations) listConfirmers(plain bool) []cluster.Confirmer {
	var doors, others []cluster.Confirmer
	for _, s := range c.Fleet.Roster.All() {
		door := c.Fleet.IsDoor(s.Node)
		if s.State >= cluster.RosterLeft || (!door && !plain) {
			continue
		}
		level, known := c.levelOf(s.Node)
		if h := (cluster.Confirmer{Node: s.Node, Older: known && fleetlevel.HostBelow7(level)}); door {
			doors = append(doors, h)
		} else {
			others = append(others, h)
		}
	}
	return append(doors, others...)
}

// levelOf returns the highest fleet level that a host's release knows; false if the host has not reported it.
func (c Confirmations) levelOf(node string) (uint, bool) {
	var report nodes.Report
	o, ok := c.Fleet.Store.Get(nodes.Key(node))
	if !ok || json.Unmarshal(o.Body, &report) != nil {
		return 0, false
	}
	return report.Level, true
}

// statusCauses turns the hosts' responses into warnings for the user. change describes the change that they were asked to confirm.
func (c Confirmations) statusCauses(change string, answers []cluster.Confirmation) (causes []metav1.StatusCause) {
	var unlisted, unsaved []string
	saved := false
	for _, a := range answers {
		switch {
		case a.Err == nil && a.Saved:
			saved = true
		case a.Err == nil:
			unsaved = append(unsaved, a.Node)
		case len(causes) == maxUnconfirmedListed:
			unlisted = append(unlisted, a.Node)
		default:
			causes = append(causes, metav1.StatusCause{Type: pki.CauseNotConfirmed, Field: a.Node, Message: c.unconfirmedMessage(change, a)})
		}
	}
	if len(unlisted) > 0 {
		causes = append(causes, metav1.StatusCause{Type: pki.CauseNotConfirmed, Message: fmt.Sprintf(
			"more hosts have not confirmed %s: %s; picket status lists the hosts that have problems", change, objects.ListKeys(unlisted))})
	}
	switch names := nodes.Shorten(strings.Join(unsaved, ", ")); {
	case len(unsaved) == 0:
	case saved:
		causes = append(causes, metav1.StatusCause{Type: pki.CauseNotSaved, Message: fmt.Sprintf(
			"%s is in effect on %s, but could not be saved there: free disk space in dataDir. If picketd restarts there before that, it must fetch the "+
				"change from another host", change, names)})
	default:
		causes = append(causes, metav1.StatusCause{Type: pki.CauseNotDurable, Message: fmt.Sprintf(
			"%s is in effect on %s, but no host could save it, so it is lost if picketd restarts there. Free disk space in dataDir first; the change is "+
				"then saved automatically", change, names)})
	}
	return causes
}

// unconfirmedMessage returns the cause and the next step for a host that has not confirmed a change.
func (c Confirmations) unconfirmedMessage(change string, a cluster.Confirmation) string {
	role := "plain host"
	if c.Fleet.IsDoor(a.Node) {
		role = "door"
	}
	next := "if the host is down, it receives the change before it serves requests again. If it is running, restore its network or stop picketd " +
		"there. If it is permanently gone, run picket delete node " + a.Node
	switch {
	case errors.Is(a.Err, errCannotConfirm):
		next = "check with picket get nodes on " + a.Node
	case errors.Is(a.Err, cluster.ErrNotInEffect):
		next = "run picket status on " + a.Node + " and check its disk space, or stop picketd there"
	}
	return fmt.Sprintf("%s %s has not confirmed %s and may still accept the certificate (%s): %s", role, a.Node, change, nodes.Shorten(a.Err.Error()), next)
}
