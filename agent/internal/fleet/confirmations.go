package fleet

import (
	"context"
	"errors"
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/pki"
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
	return c.statusCauses("the deletion of "+node, c.Fleet.Replication.ConfirmDeletion(ctx, node, hosts))
}

// listConfirmers returns the doors of the fleet, followed by the plain hosts if plain is set.
func (c Confirmations) listConfirmers(plain bool) []string {
	var doors, others []string
	for _, s := range c.Fleet.Roster.All() {
		switch {
		case s.State >= cluster.RosterLeft:
		case c.Fleet.IsDoor(s.Node):
			doors = append(doors, s.Node)
		case plain:
			others = append(others, s.Node)
		}
	}
	return append(doors, others...)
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
	if errors.Is(a.Err, cluster.ErrNotInEffect) {
		next = "run picket status on " + a.Node + " and check its disk space, or stop picketd there"
	}
	return fmt.Sprintf("%s %s has not confirmed %s and may still accept the certificate (%s): %s", role, a.Node, change, nodes.Shorten(a.Err.Error()), next)
}
