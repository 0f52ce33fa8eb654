package agent

import (
	"fmt"

	"github.com/picketd/picket/agent/manifest"
)

// warnIfUnprotected records a warning if Secrets were written while the fleet does not protect them. It is for writes that have no client
// who could get the warning. source is where the objects come from. Call it in the loop.
func warnIfUnprotected(l *loop, source string, written []manifest.Ref) {
	if l.fleet.isProtected() {
		return
	}
	var secrets []string
	for _, ref := range written {
		if ref.Kind == manifest.KindSecret {
			secrets = append(secrets, ref.String())
		}
	}
	if len(secrets) == 0 {
		return
	}
	if warning := l.levelStatus().Unprotected(); warning != "" {
		l.warn("SecretUnprotected", fmt.Errorf("%s: wrote %s, but %s", source, listKeys(secrets), warning))
	}
}
