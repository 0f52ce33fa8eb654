package api

import (
	"net/http"

	"github.com/picketd/picket/agent/api/internal/response"
)

// writeWarner is an optional extension of Fleet.
type writeWarner interface {
	// WriteWarning returns why a write may not reach the other hosts; "" if it will.
	WriteWarning() string
}

// addIsolationWarning adds the fleet's WriteWarning to the response to a write.
func addIsolationWarning(w http.ResponseWriter, c *call, fleet Fleet) {
	review := c.resource != nil && c.resource.Table == nil
	if c.Method == http.MethodGet || c.Method == http.MethodHead || c.isStream() || review || c.user.anonymous {
		return
	}
	if f, ok := fleet.(writeWarner); ok {
		if warning := f.WriteWarning(); warning != "" {
			response.Warn(w, []string{warning})
		}
	}
}
