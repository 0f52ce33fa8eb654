package apitest

import (
	"context"

	"github.com/picketd/picket/internal/prune"
)

// Pruner is an api.Pruner that decides on a fixed input, and deletes nothing.
type Pruner struct{ Input prune.Input }

// Prune implements api.Pruner.
func (p *Pruner) Prune(_ context.Context, r prune.Request) (prune.Result, error) {
	in := p.Input
	in.AllowEmpty = r.AllowEmpty
	result := prune.Decide(in)
	result.DryRun = r.DryRun
	return result, nil
}
