package agent

import (
	"time"

	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/cluster"
)

// whyUnreachable returns the reason and the message of the Ready condition of a host that is not alive. Only a host that has announced its
// shutdown is known to have stopped its pods.
func whyUnreachable(statuses *cluster.Statuses, host string, m member) (reason, message string) {
	if st, ok := statuses.Get(host, nodes.StatusUnit); ok {
		if last, err := nodes.DecodeStatus(st.Body); err == nil && last.GoingDown {
			return "NodeDown", "the host shut down at " + last.Since.UTC().Format(time.RFC3339) + " and stopped its pods"
		}
	}
	return "NodeStatusUnknown", unreachableSince(m) + ": the host, its picketd or the network is down; its pods may still be running"
}
