package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/manifest/losses"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// enableOwnRoutes sets every option that a route depends on.
func enableOwnRoutes(o *api.Options) {
	o.Levels, o.Backups, o.Images, o.Joins, o.Joiner = levels{}, apitest.Backups{}, &apitest.Images{}, apitest.Joins{}, joiner{}
	o.Pruner, o.Revocations, o.Diagnostics = &apitest.Pruner{}, &apitest.Revocations{}, &api.Diagnostics{}
	o.Daemons = struct{ api.Daemons }{} // the requests name an unknown host and an unknown DaemonSet
	o.Recovery, o.Reset = noLosses{}, func() error { return nil }
	o.Return = func(http.ResponseWriter, *http.Request) {}
	o.Describe = func() fleetinfo.Info { return fleetinfo.Info{} }
	o.JobReport = func(context.Context, types.NamespacedName) (*job.Report, error) { return &job.Report{}, nil }
	o.FailureLog = func(context.Context, types.NamespacedName, int64) (string, error) { return "", nil }
	o.RemoveImages = func(context.Context, []string, bool, string) ([]string, error) { return nil, nil }
	o.History = func(context.Context) (history.List, error) { return history.List{}, nil }
	o.FindPushed = func(context.Context, types.NamespacedName) (whyinfo.PushedTags, error) {
		return whyinfo.PushedTags{}, nil
	}
	o.Comparison = func(types.NamespacedName) anomaly.Result { return anomaly.Result{} }
	o.RunQuery = func(context.Context, string, []wavecheck.Target) ([]wavecheck.Result, error) { return nil, nil }
	o.Changes = func(*appsv1.DaemonSet, *appsv1.ControllerRevision, *appsv1.ControllerRevision) []revisionmeta.Difference {
		return nil
	}
	o.Promoter = apitest.Promoter(func(types.NamespacedName, api.Promotion) (string, error) { return "promoted", nil })
}

var placeholder = regexp.MustCompile(`\{.*?\}`)

// The reference, the real response, `auth can-i`, `auth can-i --list` and the audit log agree for every route, method and role.
func TestOwnRoutesWithEveryRole(t *testing.T) {
	longtest.SkipIfShort(t)
	log := &auditLog{}
	h := startFleet(t, enableOwnRoutes, log.configure).Host("host-01")
	socket := &client{t: t, url: "http://picket", http: socketClient(t, h.Socket)}
	documented := api.DocumentedRoutes(t)
	documented["/picket/v1/push"] = map[string]string{"*": "hosts"}
	ranks := []string{"own", "viewer", "operator", "admin", "socket", "hosts"}
	for _, user := range []struct {
		name, rank string
		*client
		header []string
	}{
		{"no role", "own", newClient(t, h, "u", "somebody"), nil},
		{"viewer", "viewer", newClient(t, h, "u", apitest.Viewers), nil},
		{"operator", "operator", newClient(t, h, "u", apitest.Operators), nil},
		{"admin", "admin", newClient(t, h, "u", apitest.Admins), nil},
		{"socket", "socket", socket, nil},
		{"socket as an admin", "admin", socket, []string{"Impersonate-User", "u", "Impersonate-Group", apitest.Admins}},
	} {
		review := func(kind, spec string, into any) {
			a := user.do("POST", "/apis/authorization.k8s.io/v1/"+kind, "application/json", `{"spec":`+spec+`}`, user.header...)
			if err := json.Unmarshal([]byte(a.body), into); err != nil {
				t.Fatalf("%v: %s", err, a.body)
			}
		}
		var list authorizationv1.SelfSubjectRulesReview
		review("selfsubjectrulesreviews", `{"namespace":"default"}`, &list)
		for pattern, methods := range documented {
			path := placeholder.ReplaceAllString(strings.NewReplacer("{part}", "log", "{action}", "stop").Replace(pattern), "a")
			for _, method := range []string{"GET", "POST", "PUT", "PATCH", "DELETE"} {
				what, verb, access := user.name+": "+method+" "+path, strings.ToLower(method), methods[method]+methods["*"]
				want := access != "" && slices.Index(ranks, user.rank) >= slices.Index(ranks, access)
				var canI authorizationv1.SelfSubjectAccessReview
				review("selfsubjectaccessreviews", fmt.Sprintf(`{"nonResourceAttributes":{"path":%q,"verb":%q}}`, path, verb), &canI)
				listed := slices.ContainsFunc(list.Status.NonResourceRules, func(r authorizationv1.NonResourceRule) bool {
					return slices.Contains(r.NonResourceURLs, placeholder.ReplaceAllString(pattern, "*")) && (slices.Contains(r.Verbs, verb) || r.Verbs[0] == "*")
				})
				if canI.Status.Allowed != want || listed != want {
					t.Errorf("%s: can-i is %v and --list is %v, want %v", what, canI.Status.Allowed, listed, want)
				}

				ownAuth := methods["POST"] == "own"
				if ownAuth && method != "POST" {
					continue // the handler checks the method, and is a fake here
				}
				a := user.do(method, path, "application/json", "{}", user.header...)
				refused := slices.Contains([]int{401, 403, 405}, a.code) || a.status.Message == "the server could not find the requested resource"
				if refused == want {
					t.Errorf("%s: allowed should be %v (does enableOwnRoutes enable the route?): %d %s", what, want, a.code, a.body)
				}
				lines := 0
				if !ownAuth && access != "hosts" && (method != "GET" || api.IsSecretRoute(path)) {
					lines = 1
				}
				if got := log.take(t, lines); len(got) != lines || lines == 1 && (got[0].Path != path || got[0].Code != a.code) {
					t.Errorf("%s: the audit log has %v, want %d lines with the code %d", what, got, lines, a.code)
				}
			}
		}
	}
}

type noLosses struct{}

func (noLosses) Survey(context.Context) (losses.Survey, error) { return losses.Survey{}, nil }
func (noLosses) Snapshots() ([]losses.Snapshot, error)         { return nil, nil }
func (noLosses) ReadSnapshot(string) (backup.File, error)      { return backup.File{}, nil }

func (noLosses) Recover(context.Context, losses.Request) (losses.Survey, error) {
	return losses.Survey{}, nil
}
