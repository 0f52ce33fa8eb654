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
	Pods       AnnotatedPods                  // /sd/daemons
	Live       []Check                        // /healthz: restart the agent when one fails
	Ready      []Check                        // /readyz: the host is not ready while one fails

	// HasLoggedIn reports whether a client may get the targets of /sd/daemons that can have a token. Withheld records those that it may not.
	HasLoggedIn func(*http.Request) bool
	Withheld    *Withheld

	errorLog promhttp.Logger // may be nil
}

// NewServer returns the server for metrics and health checks. It has timeouts, because clients may be slow or gone.
func NewServer(h Content, log *slog.Logger) *http.Server {
	h.errorLog = slog.NewLogLogger(log.Handler(), slog.LevelWarn)
	return &http.Server{
		Handler: newHealthMux(h), ReadTimeout: healthTimeout, WriteTimeout: healthTimeout, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
}

// gatherer returns the source of /metrics.
func (h Content) gatherer() prometheus.Gatherer {
	return prometheus.Gatherers{h.Metrics, newGatherer(func(out sender) { h.Kubernetes.collectMain(out, h.Node(h.Kubernetes.Node)) })}
}

// metricsHandler serves at most inFlight clients at a time. A metric that cannot be gathered is logged and left out.
func (h Content) metricsHandler(g prometheus.Gatherer, inFlight int) http.Handler {
	return promhttp.HandlerFor(g, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, ErrorLog: h.errorLog, MaxRequestsInFlight: inFlight})
}

// newHealthMux serves /metrics and /sd with their subpaths, /healthz and /readyz.
func newHealthMux(h Content) *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", h.metricsHandler(h.gatherer(), scrapesInFlight))
	// These two imitate kube-state-metrics, for this host's pods and for fleet-wide objects. The next two imitate the kubelet.
	mux.Handle("GET /metrics/state", h.metricsHandler(newGatherer(h.Kubernetes.collectState), scrapesInFlight))
	mux.Handle("GET /metrics/fleet", h.metricsHandler(newGatherer(h.Kubernetes.collectFleet), 1)) // it grows with the fleet
	mux.Handle("GET /metrics/cadvisor", h.metricsHandler(newGatherer(h.Kubernetes.collectCadvisor), scrapesInFlight))
	mux.Handle("GET /metrics/resource", h.metricsHandler(newGatherer(h.Kubernetes.collectResource), scrapesInFlight))
	mux.Handle("GET /sd", newDiscoveryHandler(h.Members, h.Node, scrapeTargets))
	mux.Handle("GET /sd/kubernetes", newDiscoveryHandler(h.Members, h.Node, func(members []cluster.Member, node nodeByName) ([]targetGroup, error) {
		return kubernetesTargets(members, node, h.Kubernetes.Node)
	}))
	daemons := daemonDiscovery{h, make(chan struct{}, scrapesInFlight)}
	mux.Handle("GET /sd/daemons", daemons.handler(writeTargets))
	mux.Handle("GET /sd/daemons/skipped", daemons.handler(daemons.writeSkipped))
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
			return fmt.Errorf("the agent's main loop has been stalled for %s, which is longer than %s", ago.Round(time.Second), bound)
		}
		return nil
	}}
}
