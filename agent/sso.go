package agent

import (
	"context"
	"fmt"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/trust/sso"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
)

func (f *validator) checkOIDC(c OIDCConfig) {
	for i, issuer := range c.Issuers {
		for _, err := range issuer.Check(c.Issuers[:i]) {
			f.add(fmt.Sprintf("oidc.issuers[%d]", i), "%v", err)
		}
	}
}

// Warnings returns a warning for each rule that matches the tokens of strangers.
func (c OIDCConfig) Warnings() (warnings []string) {
	for i, issuer := range c.Issuers {
		for _, text := range issuer.Warnings() {
			warnings = append(warnings, fmt.Sprintf("oidc.issuers[%d].%s", i, text))
		}
	}
	return warnings
}

// setIssuers applies oidc.issuers, and makes issuersTask try them.
func (a *Agent) setIssuers(c OIDCConfig) {
	a.sso.SetIssuers(c.Issuers)
	chans.Signal(a.issuersChanged)
}

// issuersTask keeps a door's keys of the issuers current, and reports an issuer that is down.
func (a *Agent) issuersTask() periodicTask {
	reported := ""
	return periodicTask{interval: sso.RefreshInterval, wake: [2]<-chan struct{}{a.issuersChanged}, run: func(ctx context.Context) error {
		problem := ""
		if a.Fleet.SelfIsDoor() {
			problem = nodes.MessageOf(a.sso.Refresh(ctx))
		}
		if problem != reported && ctx.Err() == nil {
			reported = problem
			a.Loop.Hosts.ReportProblem(ctx, condition.IssuerUnavailable, reasons.NoResponse, nodes.Shorten(problem))
		}
		return nil
	}}
}
