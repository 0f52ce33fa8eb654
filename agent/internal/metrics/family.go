package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
)

// family is a metric family that is read from a T. read calls put once for each set of label values.
type family[T any] struct {
	name, help string
	kind       prometheus.ValueType
	labels     []string
	read       func(of T, put func(value float64, labels ...string))
}

// collect sends the listed metrics of all objects.
func collect[T any](out sender, all []T, list ...family[T]) {
	f := newFamilySet(list)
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

// familySet is a list of families with their descriptors.
type familySet[T any] struct {
	list  []family[T]
	descs []*prometheus.Desc // in the same order
}

func newFamilySet[T any](list ...[]family[T]) familySet[T] {
	f := familySet[T]{list: slices.Concat(list...)}
	for _, m := range f.list {
		f.descs = append(f.descs, newDesc(m.name, m.help, m.labels...))
	}
	return f
}

func (f familySet[T]) describe(out chan<- *prometheus.Desc) {
	for _, desc := range f.descs {
		out <- desc
	}
}

func (f familySet[T]) send(send sender, of T) {
	for i, m := range f.list {
		m.read(of, func(value float64, labels ...string) { send.send(f.descs[i], m.kind, value, labels) })
	}
}
