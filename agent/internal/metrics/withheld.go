package metrics

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/picketd/picket/internal/text/shortlist"
)

const (
	// publicParameter is the only parameter of a target that a client gets without a login. Any other parameter can be a token.
	publicParameter = "format"
	// withheldFor is how long a host reports a withheld target after the last request for it. Prometheus asks every minute by default.
	withheldFor = 5 * time.Minute
	// maxNamedDaemonSets is how many DaemonSets the report names.
	maxNamedDaemonSets = 5
)

// errNeedsLogin is why a target with a private query is skipped.
var errNeedsLogin = errors.New("the query in " + annotationPath + " can have a token, so only a client that has logged in gets the target: " +
	"set metrics.webConfig to a file with basic_auth_users, or move the query to params of the scrape job")

// Withheld records the DaemonSets whose targets a client of /sd/daemons did not get, because it had not logged in. It is safe for
// concurrent use. The zero value is ready for use.
type Withheld struct {
	mu   sync.Mutex
	last map[daemonSetName]time.Time // of the latest request
}

type daemonSetName struct{ namespace, name string }

// record replaces what is known about the DaemonSets that a request has selected.
func (w *Withheld) record(targets []daemonTarget, selects func(namespace, name string) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.last == nil {
		w.last = map[daemonSetName]time.Time{}
	}
	maps.DeleteFunc(w.last, func(ds daemonSetName, _ time.Time) bool { return selects(ds.namespace, ds.name) })

	now := time.Now()
	for _, t := range targets {
		if errors.Is(t.err, errNeedsLogin) {
			w.last[daemonSetName{t.Namespace, t.DaemonSet}] = now
		}
	}
}

// Err returns an error with the fix if targets were withheld recently.
func (w *Withheld) Err() error {
	w.mu.Lock()
	defer w.mu.Unlock()

	maps.DeleteFunc(w.last, func(_ daemonSetName, at time.Time) bool { return time.Since(at) > withheldFor })
	if len(w.last) == 0 {
		return nil
	}

	var names []string
	for ds := range w.last {
		names = append(names, ds.namespace+"/"+ds.name)
	}
	slices.Sort(names)
	return fmt.Errorf("/sd/daemons leaves out %s: %w", shortlist.Sentence.Join(names, maxNamedDaemonSets), errNeedsLogin)
}
