// Package promql runs the query of a wave's check on Prometheus.
package promql

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strings"
	"time"

	"github.com/prometheus/client_golang/api"
	v1 "github.com/prometheus/client_golang/api/prometheus/v1"
	"github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"golang.org/x/sync/errgroup"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/internal/wavecheck"
)

const (
	// timeout applies to all queries of one call of Run.
	timeout  = 12 * time.Second
	parallel = 5
)

// Client has the settings for Prometheus. It is safe for concurrent use.
type Client struct {
	Host       string // this host, for messages
	URL        string
	HTTPConfig string                 // a file, which is read for each call
	Dial       config.DialContextFunc // nil is TCP
}

// Run returns the result for each target. It returns an error if Prometheus cannot be asked, or refuses the query.
func (c Client) Run(ctx context.Context, query string, targets []wavecheck.Target) ([]wavecheck.Result, error) {
	if c.URL == "" {
		return nil, fmt.Errorf("prometheus.url is not set in picketd.yaml on %s", c.Host)
	}
	settings := &config.DefaultHTTPClientConfig
	if c.HTTPConfig != "" {
		var err error
		if settings, _, err = config.LoadHTTPConfigFile(c.HTTPConfig); err != nil { // a YAML error can quote a password
			return nil, fmt.Errorf("prometheus.httpConfig on %s: %s cannot be read, or is not in the format of Prometheus' http_config", c.Host, c.HTTPConfig)
		}
	}
	httpClient, err := config.NewClientFromConfig(*settings, "picketd", config.WithDialContextFunc(c.Dial))
	if err != nil {
		return nil, fmt.Errorf("prometheus.httpConfig on %s: %w", c.Host, err)
	}
	defer httpClient.CloseIdleConnections()
	client, err := api.NewClient(api.Config{Address: c.URL, Client: httpClient})
	if err != nil {
		return nil, fmt.Errorf("prometheus.url on %s: %w", c.Host, err)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	prometheus := v1.NewAPI(client)
	// With its variables, the query is valid and matches nothing. The position of an error is then that in the annotation.
	if _, _, _, err := prometheus.Query(ctx, query, time.Time{}); err != nil {
		return nil, errors.New(c.describe(err))
	}
	results := make([]wavecheck.Result, len(targets))
	var group errgroup.Group
	group.SetLimit(parallel)
	for i, target := range targets {
		group.Go(func() error {
			results[i] = c.check(ctx, prometheus, query, target)
			return nil
		})
	}
	return results, group.Wait()
}

// check lets Prometheus choose the time, so that this host's clock does not matter.
func (c Client) check(ctx context.Context, prometheus v1.API, query string, target wavecheck.Target) wavecheck.Result {
	value, warnings, _, err := prometheus.Query(ctx, wavecheck.Expand(query, target), time.Time{})
	if err != nil {
		return wavecheck.Result{Host: target.Host, Outcome: wavecheck.Unknown, Message: c.describe(err), Error: true}
	}
	var samples []float64
	switch value := value.(type) {
	case *model.Scalar:
		samples = append(samples, float64(value.Value))
	case model.Vector:
		for _, s := range value {
			if samples = append(samples, float64(s.Value)); s.Histogram != nil {
				samples[len(samples)-1] = math.NaN()
			}
		}
	default:
		return wavecheck.Result{Host: target.Host, Outcome: wavecheck.Unknown, Message: "the query must return an instant vector or a scalar", Error: true}
	}
	r := wavecheck.ResultOf(target.Host, samples)
	if r.Message == "" {
		r.Message = nodes.Shorten(strings.Join(warnings, "; "))
	}
	return r
}

func (c Client) describe(err error) string {
	if refusal, ok := errors.AsType[*v1.Error](err); ok && refusal.Type == v1.ErrBadData {
		return nodes.Shorten("the query is invalid: " + refusal.Msg)
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}
	return nodes.Shorten(fmt.Sprintf("%s cannot query %s: %v", c.Host, c.URL, err))
}
