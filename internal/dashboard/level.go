package dashboard

import (
	"context"
	"net/http"

	"github.com/picketd/picket/agent/fleetlevel"
)

const pathLevel = "/apis/picket.io/v1/fleetlevel"

// pollSecretProtection keeps the warning that Secrets are unprotected up to date. It returns when they are protected: a level never falls.
func (w *watcher) pollSecretProtection(ctx context.Context) {
	for ; ctx.Err() == nil; sleep(ctx, resyncInterval) {
		var level fleetlevel.Status
		warning := ""
		switch err := w.api.get(ctx, pathLevel, nil, &level); {
		case hasCode(err, http.StatusNotFound): // the first release has no levels
		case err != nil:
			continue // the watches report an API that does not answer
		default:
			warning = level.Unprotected()
		}
		w.do(ctx, func() { w.warning = warning })
		if warning == "" {
			return
		}
	}
}
