//go:build realhost

package dashboard_test

import (
	"context"
	"testing"
	"time"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/history"
)

func TestAHostThatCannotPullAndTheHistory(t *testing.T) {
	s := simulate(t, 4, 1, []string{"web"}, func(o *api.Options) {
		o.History = func(context.Context) (history.List, error) {
			return history.List{Limit: 500, Changes: []history.Change{{
				Time: time.Now(), Revision: history.Revision{Namespace: "default", DaemonSet: "web", Number: 2}, File: "/m/web.yaml",
				Changed: []string{"image web:1 -> web:2"}, Result: history.Result{Outcome: history.RolledBack, Cause: "no such tag"},
				Claim: history.Claim{User: "<b>ana</b>@laptop", Commit: "1a2b3c4d5e6f"},
			}}}, nil
		}
	})
	canary := &s.sets["web"].told[0]
	canary.Updated, canary.Aside, canary.Code, canary.Detail = false, true, daemonset.CodeAside, "ErrImagePull"
	s.tell("web")

	b := open(t, s.Config(t, "bob", "picket:viewers"))
	b.look("#/")
	b.reads("New pod cannot be created")
	b.reads("4/4")
	b.until(`document.querySelector("a[href='#/history']") !== null`)
	b.look("#/history")
	for _, text := range []string{"/m/web.yaml", "image web:1 -> web:2", "RolledBack", "Cause: no such tag", "last 500 changes"} {
		b.reads(text)
	}
	b.reads("Client's claim: by <b>ana</b>@laptop, commit 1a2b3c4d5e6f")
}
