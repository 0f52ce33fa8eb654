package ownnode

import (
	"testing"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/nodes"
)

func TestWhoOwnsAnAnnotation(t *testing.T) {
	const key = "example.com/rack"
	a, b := nodes.Owner{Daemon: "default/a"}, nodes.Owner{Daemon: "default/b"}
	set := func(value string) cache.NodeChange {
		return cache.NodeChange{Annotations: map[string]string{key: value}}
	}
	remove := cache.NodeChange{RemovedAnnotations: []string{key}}
	before := nodes.DaemonFields{Annotations: map[string]nodes.DaemonField[string]{key: {Value: "1", Owner: a, Applier: "tool"}}}
	for _, c := range []struct {
		what      string
		writer    nodes.Owner
		change    cache.NodeChange
		ownerGone bool
		want      nodes.Owner // zero if the annotation is removed
	}{
		{what: "another daemon repeats it", writer: b, change: set("1"), want: a},
		{what: "another daemon repeats it after its owner has left", writer: b, change: set("1"), ownerGone: true, want: b},
		{what: "another daemon changes it", writer: b, change: set("2"), want: b},
		{what: "another daemon removes it", writer: b, change: remove, want: a},
		{what: "its owner removes it", writer: a, change: remove},
		{what: "the next apply omits it", writer: a, change: cache.NodeChange{Applier: "tool"}},
		{what: "another field manager omits it", writer: a, change: cache.NodeChange{Applier: "other"}, want: a},
	} {
		after, err := edit{NodeChange: &c.change, writer: c.writer, present: map[nodes.Owner]bool{a: !c.ownerGone, b: true}}.applyTo(before)
		if got := after.Annotations[key].Owner; err != nil || got != c.want {
			t.Errorf("%s: got %v, %v; want %v", c.what, got, err, c.want)
		}
	}
}
