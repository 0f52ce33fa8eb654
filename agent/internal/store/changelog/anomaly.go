package changelog

import (
	"crypto/sha256"
	"fmt"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/trial"
)

// recordsOfStage returns a record if a user ends a wave that has an anomaly.
func (m *Manager) recordsOfStage(name types.NamespacedName, w cluster.Write) []history.Record {
	d := m.Specs.Entries[name]
	isPromotion := w.Version != nil && w.Author != "picketd"
	if !isPromotion || !isDaemonSet(d) {
		return nil
	}
	found := anomalyOf(name.Name, m.StatusesOf(d))
	if found == "" {
		return nil
	}
	w.Hash = sha256.Sum256(fmt.Append(nil, *w.Version)) // a stage has no body that would distinguish two records
	r := m.newRecord(name, w, w.Author)
	r.Changed = shorten([]string{fmt.Sprintf("promoted revision %d past the %s", d.Revisions[len(d.Revisions)-1].Revision, found)})
	return []history.Record{r}
}

// anomalyOf describes an anomaly of the open wave, or returns "". Only a host that holds the wave reports what it has measured.
func anomalyOf(name string, statuses []daemonset.Status) (text string) {
	for _, s := range statuses {
		switch {
		case s.Code.String() == reasons.Anomaly:
			return "anomaly on " + s.Node + ": " + s.Explain(name)
		case text == "" && s.Trial.Health.Has(trial.Compared|trial.Anomalous):
			text = "anomaly on " + s.Node
		}
	}
	return text
}

// passedAnomalyOf lists the hosts whose new pod has an anomaly that has not stopped the update, or returns "".
func passedAnomalyOf(statuses []daemonset.Status) string {
	var hosts []string
	for _, s := range statuses {
		if s.Updated && !s.Unheard && s.Trial.Health.Has(trial.Anomalous) {
			hosts = append(hosts, s.Node)
		}
	}
	if len(hosts) == 0 {
		return ""
	}
	return "anomaly on " + daemonset.Named(hosts)
}
