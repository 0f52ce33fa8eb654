package dashboard

import (
	"context"
	"net/http"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/stopped"
)

// hostActions are the actions on one daemon on one host.
var hostActions = map[stopped.Action]struct{ verb, text string }{
	stopped.ActionStop:    {"Stop", "The daemon stops on this host, and stays stopped through updates and reboots until someone starts it."},
	stopped.ActionStart:   {"Start", "The host starts the revision that a new host would get."},
	stopped.ActionRestart: {"Restart", "The pod on this host is replaced. No other host is affected."},
}

// actionOnHost returns one of hostActions.
func actionOnHost(name stopped.Action, host string) (a action, known bool) {
	texts, known := hostActions[name]
	if !known || len(validation.IsDNS1123Subdomain(host)) > 0 {
		return a, false
	}

	a.title, a.text = texts.verb+" %s on "+host, texts.text
	a.command = "picket " + string(name) + " ds/%s --host " + host
	a.plan = func(_ context.Context, _ user, namespace, daemonSet string) (plan, error) {
		return plan{request: request{method: http.MethodPost, path: route.DaemonAction.Path(host, namespace, daemonSet, string(name))}}, nil
	}
	return a, true
}
