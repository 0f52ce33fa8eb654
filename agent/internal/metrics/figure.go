package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
)

// figure reads one metric from a T. It puts one value for each set of label values.
type figure[T any] struct {
	name, help string
	kind       prometheus.ValueType
	labels     []string
	read       func(of T, put func(value float64, labels ...string))
}

// collect sends the listed metrics of all objects.
func collect[T any](out sender, all []T, list ...figure[T]) {
	f := newFigures(list)
	for _, of := range all {
		f.send(out, of)
	}
}

// collectorFunc is an unchecked collector: it describes nothing in advance, because label names may come from the objects.
type collectorFunc func(out sender)

func (collectorFunc) Describe(chan<- *prometheus.Desc)       {}
func (c collectorFunc) Collect(out chan<- prometheus.Metric) { c(out) }

func newGatherer(c collectorFunc) prometheus.Gatherer {
	registry := prometheus.NewRegistry()
	registry.MustRegister(c)
	return registry
}

// figures are metrics with descriptions for Prometheus' registry.
type figures[T any] struct {
	list  []figure[T]
	descs []*prometheus.Desc // in the same order
}

func newFigures[T any](list ...[]figure[T]) figures[T] {
	f := figures[T]{list: slices.Concat(list...)}
	for _, m := range f.list {
		f.descs = append(f.descs, describe(m.name, m.help, m.labels...))
	}
	return f
}

func (f figures[T]) describe(out chan<- *prometheus.Desc) {
	for _, desc := range f.descs {
		out <- desc
	}
}

func (f figures[T]) send(send sender, of T) {
	for i, m := range f.list {
		m.read(of, func(value float64, labels ...string) { send.send(f.descs[i], m.kind, value, labels) })
	}
}
