package cluster

import "fmt"

// Paths of the requests between agents. The API's listener serves them, to other agents only.
const (
	PeerPath = "/picket/v1/"

	pathPush    = PeerPath + "push"
	pathCompare = PeerPath + "compare"
	pathBuckets = PeerPath + "buckets"
	pathItems   = PeerPath + "items"
	pathFetch   = PeerPath + "fetch"
	pathRoster  = PeerPath + "roster"
	pathNotices = PeerPath + "notices"
	pathConfirm = PeerPath + "confirm"
	pathOrphans = PeerPath + "orphans"

	// pathJoinFailure receives the reason why a host with a valid certificate cannot join, as text.
	pathJoinFailure = PeerPath + "join-failure"
)

// dispatchRequest is the table of Replication's routes. Every host of the fleet may call them, but pathOrphans answers only doors,
// and pathFetch omits what the caller may not read. The agent's other routes are in agent/peerroutes.go.
func (r *Replication) dispatchRequest(from Signer, path string, body []byte) ([]byte, error) {
	switch path {
	case pathPush:
		return r.receivePush(from.Node, body)
	case pathCompare:
		return r.sets.answerCompare(body)
	case pathBuckets:
		return r.sets.answerBuckets(body)
	case pathItems:
		return r.sets.answerItems(body)
	case pathFetch:
		return r.sets.answerFetch(from, body)
	case pathJoinFailure:
		r.monitor.joins.recordPeerFailure(from.Node, body)
		return nil, nil
	case pathRoster:
		return r.roster.answerRoster(body)
	case pathNotices:
		return nil, r.config.Membership.mergeNotices(body)
	case pathOrphans:
		return r.config.Store.answerOrphans(from, string(body))
	case pathConfirm:
		return r.answerConfirm(from.Node, body)
	}
	return nil, fmt.Errorf("%s is not served", path)
}
