package anomaly

import (
	"path"
	"slices"
	"time"

	"github.com/picketd/picket/internal/text/shortlist"
)

// maxVerdictWait limits the wait for the rollback of a neighbor. It exceeds the default progress deadline.
const maxVerdictWait = 15 * time.Minute

// Neighbor is a pod on the same host that is not ready or keeps crashing, or has worked only for a short time.
type Neighbor struct {
	Name    string
	Created time.Time
	Since   time.Time // when its trouble began
	Crashes bool
	Works   bool
	// OnTrial is set if the pod's own update may be the cause of its trouble, and a rollback would follow. Restored is set after that rollback.
	OnTrial, Restored bool
	// HasFailed is set if it is among the FailingNeighbors of the last result.
	HasFailed bool
	// Elsewhere counts its DaemonSet's pods on the hosts without the change, and Working those among them that work.
	Elsewhere, Working int
}

// hasBegunToFail reports whether the pod has more than a short trouble, although it was stable until the change began or was rolled back
// since then.
func (n Neighbor) hasBegunToFail(began, now time.Time) bool {
	if n.Works || n.OnTrial {
		return false
	}
	wasStable := n.Created.Before(began) && !n.Since.Before(began.Truncate(time.Second))
	isLasting := n.Crashes || now.Sub(n.Since) >= minErrorSpan
	return isLasting && (wasStable || n.isRestoredSince(began))
}

func (n Neighbor) isRestoredSince(began time.Time) bool {
	return n.Restored && !n.Created.Before(began)
}

// awaitedNeighbors returns the neighbors whose rollback has yet to show whether their own update was the cause of their trouble.
func awaitedNeighbors(troubled []Neighbor, began, now time.Time) (names []string) {
	if now.Sub(began) >= maxVerdictWait {
		return nil
	}
	for _, n := range troubled {
		isOpen := n.OnTrial || n.isRestoredSince(began)
		if isOpen && !n.HasFailed && !n.hasBegunToFail(began, now) {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

func judgeNeighbors(troubled []Neighbor, began, now time.Time) (_ Signal, onlyHere []string) {
	const maxNamed = 3
	var everywhere []string
	for _, n := range troubled {
		switch {
		case !n.HasFailed && !n.hasBegunToFail(began, now):
		case 2*n.Working > n.Elsewhere, n.HasFailed && n.Elsewhere == 0: // unreachable hosts do not end an anomaly
			onlyHere = append(onlyHere, n.Name)
		default:
			everywhere = append(everywhere, n.Name)
		}
	}
	slices.Sort(onlyHere)
	slices.Sort(everywhere)
	switch awaited := awaitedNeighbors(troubled, began, now); {
	case len(onlyHere) > 0:
		message := shortlist.Sentence.Join(onlyHere, maxNamed) + " began to fail here, but not on the hosts without the change"
		return Signal{}.withAnomaly(message, path.Base(onlyHere[0])+" fails"), onlyHere
	case len(awaited) > 0:
		return Signal{Verdict: NotCompared, Message: "it is not known yet whether a rollback repairs " + shortlist.Sentence.Join(awaited, maxNamed)}, onlyHere
	case len(everywhere) > 0:
		return Signal{Verdict: NotCompared, Message: shortlist.Sentence.Join(everywhere, maxNamed) + " began to fail here, but too few other hosts have a working pod"}, onlyHere
	}
	return Signal{Verdict: Normal}, onlyHere
}
