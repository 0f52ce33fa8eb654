package metrics

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/cluster"
)

const (
	// CheckTimeout bounds one check, so that the client always gets a response.
	CheckTimeout = 2 * time.Second
	// healthTimeout bounds reading a request and writing its response. A client that does not read must not occupy one of
	// scrapesInFlight for ever.
	healthTimeout = 30 * time.Second
	// scrapesInFlight bounds the cost of many scrapers.
	scrapesInFlight = 4
)

// Check is one line of /healthz or /readyz.
type Check struct {
	Name string
	// Check may be called at any time and from many goroutines, and must return when ctx ends. Clients see its error.
	Check func(ctx context.Context) error
}

// Content holds the data sources of the metrics server.
type Content struct {
	Metrics    prometheus.Gatherer
	Kubernetes Kubernetes                     // /metrics/...
	Members    func() cluster.Snapshot        // /sd: the fleet
	Node       func(name string) *corev1.Node // /sd: a host's Node; nil while this agent has none
	Live       []Check                        // /healthz: restart the agent when one fails
	Ready      []Check                        // /readyz: the host is not ready while one fails
}

// NewServer returns the server for metrics and health checks. It has timeouts, because clients may be slow or gone.
func NewServer(h Content, log *slog.Logger) *http.Server {
	return &http.Server{
		Handler: newHealthMux(h), ReadTimeout: healthTimeout, WriteTimeout: healthTimeout, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
}

// gatherer returns the source of /metrics.
func (h Content) gatherer() prometheus.Gatherer {
	return prometheus.Gatherers{h.Metrics, newGatherer(func(out sender) { h.Kubernetes.collectMain(out, h.Node(h.Kubernetes.Node)) })}
}

// newMetricsHandler serves at most inFlight clients at a time. A metric that cannot be gathered is left out.
func newMetricsHandler(g prometheus.Gatherer, inFlight int) http.Handler {
	return promhttp.HandlerFor(g, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: inFlight})
}

// newHealthMux serves /metrics and /sd with their subpaths, /healthz and /readyz.
func newHealthMux(h Content) *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", newMetricsHandler(h.gatherer(), scrapesInFlight))
	h.Kubernetes.addRoutes(mux)
	mux.Handle("GET /sd", newDiscoveryHandler(h.Members, h.Node, scrapeTargets))
	mux.Handle("GET /sd/kubernetes", newDiscoveryHandler(h.Members, h.Node, func(members []cluster.Member, node nodeByName) ([]targetGroup, error) {
		return kubernetesTargets(members, node, h.Kubernetes.Node)
	}))
	mux.Handle("GET /healthz", newHealthHandler("healthz", h.Live))
	mux.Handle("GET /readyz", newHealthHandler("readyz", h.Ready))
	return mux
}

// newHealthHandler runs every check and lists them as Kubernetes' verbose form does: 200 when all passed, else 500.
func newHealthHandler(name string, checks []Check) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body strings.Builder
		code, verdict := http.StatusOK, "passed"
		for _, c := range checks {
			if err := runCheck(r.Context(), c); err != nil {
				code, verdict = http.StatusInternalServerError, "failed"
				fmt.Fprintf(&body, "[-]%s failed: %s\n", c.Name, strings.Join(strings.Fields(err.Error()), " "))
				continue
			}
			fmt.Fprintf(&body, "[+]%s ok\n", c.Name)
		}
		fmt.Fprintf(&body, "%s check %s\n", name, verdict)
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		w.WriteHeader(code)
		_, _ = w.Write([]byte(body.String())) // the client may be gone
	})
}

func runCheck(ctx context.Context, c Check) error {
	ctx, cancel := context.WithTimeout(ctx, CheckTimeout)
	defer cancel()
	return c.Check(ctx)
}

// LoopCheck returns the liveness check of the agent's loop. It fails if the last iteration, whose time last returns, is older than bound.
func LoopCheck(bound time.Duration, last, now func() time.Time) Check {
	return Check{Name: "loop", Check: func(context.Context) error {
		if ago := now().Sub(last()); ago > bound {
			return fmt.Errorf("the agent's loop has not turned for %s, more than %s", ago.Round(time.Second), bound)
		}
		return nil
	}}
}
