package rollout

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/internal/workload/promql"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

// PathPrometheus is where a door asks another door whether it has prometheus.url.
const PathPrometheus = cluster.PeerPath + "prometheus"

// askDoorsWithin limits the requests to all doors.
const askDoorsWithin = 10 * time.Second

// ServePrometheus serves PathPrometheus.
func (m *Manager) ServePrometheus(w http.ResponseWriter, r *http.Request) {
	var hasURL bool
	if err := m.Do(r.Context(), func() error { hasURL = m.Prometheus.URL != ""; return nil }); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(hasURL) // the caller reports a failure
}

// WhyNotQuery returns why this door does not run an optional query; nil if it does, or if the query is required. Any door can end a wave,
// so the error is wavecheck.ErrSkipped only if all other doors answer that they have no Prometheus either. It is safe for concurrent use.
func (m *Manager) WhyNotQuery(ctx context.Context, own promql.Client, query string) error {
	if own.URL != "" || !wavecheck.IsOptional(query) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askDoorsWithin)
	defer cancel()
	for _, door := range m.Fleet.Doors().Members().Except(own.Host).Names() {
		var hasURL bool
		err := m.Fleet.Call(ctx, door, fleet.Request{Method: http.MethodGet, Path: PathPrometheus, Into: &hasURL, MaxBytes: len("false\n")})
		if err != nil {
			return fmt.Errorf("prometheus.url is not set on %s, which cannot ask the door %s whether it runs the check: %w", own.Host, door, err)
		}
		if hasURL {
			return fmt.Errorf("prometheus.url is not set in picketd.yaml on %s, so it leaves the check to %s", own.Host, door)
		}
	}
	return wavecheck.ErrSkipped
}
