package dashboard

import (
	"context"
	"net/http"

	"github.com/picketd/picket/agent/fleetlevel"
)

const pathLevel = "/apis/picket.io/v1/fleetlevel"

// pollSecretProtection updates the warning that Secrets are unprotected. It returns once they are protected, because the level never falls.
func (w *watcher) pollSecretProtection(ctx context.Context) {
	for ; ctx.Err() == nil; sleep(ctx, resyncInterval) {
		var level fleetlevel.Status
		warning := ""
		switch err := w.api.get(ctx, pathLevel, nil, &level); {
		case hasCode(err, http.StatusNotFound): // the first release has no levels
		case err != nil:
			continue // the watches report an unreachable API
		default:
			warning = level.Unprotected()
		}
		w.do(ctx, func() { w.warning = warning })
		if warning == "" {
			return
		}
	}
}
