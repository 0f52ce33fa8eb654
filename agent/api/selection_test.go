package api

import (
	"testing"

	"github.com/picketd/picket/agent/internal/cache"
)

// counter gives the resourceVersions of one agent.
func counter(agent uint64) func() uint64 {
	v := agent << cache.CountBits
	return func() uint64 { v++; return v }
}

func TestUnknownFieldsAreRefused(t *testing.T) {
	for _, r := range resources {
		if _, err := newSelection(r, "", "", "metadata.name=a"); err != nil {
			t.Errorf("%s: %v", r.Name, err)
		}
		if _, err := newSelection(r, "", "", "spec.nonsense=1"); err == nil {
			t.Errorf("%s: an unknown field was accepted", r.Name)
		}
	}
}
