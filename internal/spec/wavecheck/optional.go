package wavecheck

import (
	"errors"
	"strings"
)

// optionalLine, as the first line of a query, lets the waves end without the check while no door has a Prometheus. It is a comment of
// PromQL and no annotation, so that a query that replaces it is required again.
const optionalLine = "# picket:optional"

// ErrSkipped is why an optional check does not run. Its round passes.
var ErrSkipped = errors.New("the check is skipped, because it is optional and no door has prometheus.url")

// IsOptional reports whether a query may be skipped in a fleet without Prometheus.
func IsOptional(query string) bool {
	first, _, _ := strings.Cut(query, "\n")
	return strings.TrimSpace(first) == optionalLine
}
