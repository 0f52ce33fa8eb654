package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// access is who may do what: the least of the roles viewer, operator and admin; or anybody, without a certificate; or who has one,
// whatever it gives; or hosts, and nobody else. A resource or verb that is not here fails the test. The paths are a sample:
// TestOwnRoutesWithEveryRole covers every row of ownRoutes.
const access = `
configmaps               get list watch                                  viewer
configmaps               create delete deletecollection patch update     admin
secrets                  get list watch                                  viewer
secrets                  create delete deletecollection patch update     admin
endpoints                get list watch                                  viewer
endpointslices           get list watch                                  viewer
events                   get list watch                                  viewer
events                   create patch update                             operator
leases                   get list watch                                  viewer
leases                   create delete deletecollection patch update     operator
serviceaccounts          get list watch                                  viewer
serviceaccounts          create delete deletecollection patch update     admin
services                 get list watch                                  viewer
services                 create delete deletecollection patch update     admin
roles                    get list watch                                  viewer
roles                    create delete deletecollection patch update     admin
rolebindings             get list watch                                  viewer
rolebindings             create delete deletecollection patch update     admin
clusterroles             get list watch                                  viewer
clusterroles             create delete deletecollection patch update     admin
clusterrolebindings      get list watch                                  viewer
clusterrolebindings      create delete deletecollection patch update     admin
jobs                     get list watch                                  viewer
jobs                     create delete deletecollection patch update     admin
jobs/status              get                                             viewer
networkpolicies          get list watch                                  viewer
networkpolicies          create delete deletecollection patch update     admin
servicecidrs             get list watch                                  viewer
servicecidrs             create delete deletecollection patch update     admin
clustercidrs             get list watch                                  viewer
clustercidrs             create delete deletecollection patch update     admin
runtimeclasses           get list watch                                  viewer
runtimeclasses           create delete deletecollection patch update     admin
poddisruptionbudgets     get list watch                                  viewer
poddisruptionbudgets     create delete deletecollection patch update     admin
priorityclasses          get list watch                                  viewer
priorityclasses          create delete deletecollection patch update     admin
namespaces               get list watch                                  viewer
namespaces               create delete patch update                      admin
namespaces/status        get                                             viewer
nodes                    get list watch                                  viewer
nodes                    patch update                                    operator
nodes                    delete                                          admin
nodes/status             get                                             viewer
pods                     get list watch                                  viewer
pods                     delete deletecollection patch update            operator
pods                     create                                          admin
pods/attach              create get                                      admin
pods/ephemeralcontainers get patch update                                admin
pods/eviction            create                                          operator
pods/exec                create get                                      admin
pods/log                 get                                             viewer
pods/portforward         create get                                      admin
pods/status              get                                             viewer
controllerrevisions      get list watch                                  viewer
daemonsets               get list watch                                  viewer
daemonsets               patch update                                    operator
daemonsets               create delete deletecollection                  admin
daemonsets/status        get                                             viewer
selfsubjectreviews       create                                          certificate
selfsubjectaccessreviews create                                          certificate
selfsubjectrulesreviews  create                                          certificate
subjectaccessreviews     create                                          admin
tokenreviews             create                                          admin

/healthz                                                GET              anybody
/readyz                                                 GET              anybody
/version                                                GET              anybody
/                                                       GET              viewer
/api                                                    GET              viewer
/api/v1                                                 GET              viewer
/apis                                                   GET              viewer
/apis/apps                                              GET              viewer
/apis/apps/v1                                           GET              viewer
/openapi/v2                                             GET              viewer
/openapi/v3                                             GET              viewer
/openapi/v3/api/v1                                      GET              viewer
/metrics                                                GET              viewer
/nonsense                                               GET POST DELETE  viewer
/version/                                               GET              anybody
/healthz/../api/v1/secrets                              GET              viewer
/apis/picket.io/v1/namespaces/none/daemonsets/x/why     GET              viewer
/apis/picket.io/v1/namespaces/none/daemonsets/x/promote POST             operator
/apis/picket.io/v1/namespaces/none/jobs/x/why           GET              viewer
/apis/picket.io/v1/namespaces/none/jobs/x/promote       POST             admin
/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/x GET    viewer
/picket.io/v1/join                                      POST             anybody
/picket.io/v1/join-info                                 GET              viewer
/picket.io/v1/leave                                     POST             admin
/picket.io/v1/raise                                     POST             admin
/picket.io/v1/prune                                     GET              viewer
/picket.io/v1/prune                                     POST             admin
/picket.io/v1/backup                                    GET POST         admin
/picket.io/v1/nodes/x/log                               GET              admin
/picket.io/v1/nodes/x/config                            GET              admin
/picket.io/v1/nodes/x/events                            GET              admin
/picket.io/v1/nodes/x/cpu                               GET              admin
/picket.io/v1/nodes/x/heap                              GET              admin
/picket.io/v1/nodes/x/goroutines                        GET              admin
/picket.io/v1/images                                    GET              viewer
/picket.io/v1/images                                    POST             admin
/picket.io/v1/images/pull                               POST             admin
/picket.io/v1/images/remove                             POST             admin
/picket.io/v1/images/ready                              GET              viewer
/apis/picket.io/v1/fleet                                GET              viewer
/apis/picket.io/v1/fleetlevel                           GET              viewer
/picket.io/v1/admit/host-02                             POST             admin
/picket/v1/push                                         GET POST         hosts
/picket/v1/                                             GET POST         hosts
`

// who reads the table: by "resource verb" and "path METHOD".
func who(t *testing.T) map[string]string {
	t.Helper()
	table := map[string]string{}
	for row := range strings.Lines(access) {
		cells := strings.Fields(row)
		if len(cells) == 0 {
			continue
		}
		what, verbs, least := cells[0], cells[1:len(cells)-1], cells[len(cells)-1]
		for _, verb := range verbs {
			if _, twice := table[what+" "+verb]; twice {
				t.Errorf("%s %s is there twice", what, verb)
			}
			table[what+" "+verb] = least
		}
	}
	return table
}

// route is one verb of one resource or subresource, or one method of another path, with a request for it.
type route struct{ what, verb, method, path string }

// routes reads all that is served out of legacy discovery, and adds what is known but not served.
func routes(t testing.TB, admin *client) []route {
	t.Helper()
	var groups metav1.APIGroupList
	if err := json.Unmarshal([]byte(admin.do("GET", "/apis", "", "").body), &groups); err != nil {
		t.Fatal(err)
	}
	paths := []string{"api/v1"}
	for _, g := range groups.Groups {
		paths = append(paths, "apis/"+g.PreferredVersion.GroupVersion)
	}
	all := routesOf("api/v1", metav1.APIResource{Name: "pods/attach", Namespaced: true, Verbs: metav1.Verbs{"create", "get"}})
	all = append(all, routesOf("api/v1", metav1.APIResource{Name: "pods/portforward", Namespaced: true, Verbs: metav1.Verbs{"create", "get"}})...)
	for _, path := range paths {
		var list metav1.APIResourceList
		if err := json.Unmarshal([]byte(admin.do("GET", "/"+path, "", "").body), &list); err != nil {
			t.Fatal(err)
		}
		for _, r := range list.APIResources {
			all = append(all, routesOf(path, r)...)
		}
	}
	return all
}

// routesOf are requests about objects that are not there.
func routesOf(gv string, r metav1.APIResource) []route {
	name, sub, _ := strings.Cut(r.Name, "/")
	collection := "/" + gv + "/" + name
	if r.Namespaced {
		collection = "/" + gv + "/namespaces/none/" + name
	}
	object := collection + "/x"
	if sub != "" {
		object += "/" + sub
	}
	methods := map[string]struct{ method, path string }{
		"get": {"GET", object}, "list": {"GET", collection}, "watch": {"GET", collection + "?watch=true&" + initial},
		"create": {"POST", collection}, "update": {"PUT", object}, "patch": {"PATCH", object},
		"delete": {"DELETE", object}, "deletecollection": {"DELETE", collection},
	}
	var all []route
	for _, verb := range r.Verbs {
		m := methods[verb]
		if sub != "" && verb == "create" {
			m.path = object
		}
		all = append(all, route{r.Name, verb, m.method, m.path})
	}
	return all
}

// caller is one way to call.
type caller struct {
	name string
	// may are the rows of the table that let it in.
	may []string
	do  func(method, path string) answer
}

// callers are everybody who can reach a host's port.
func callers(t *testing.T, f *apitest.Fleet, node string) []caller {
	t.Helper()
	h := f.Host(node)
	with := func(c *client) func(method, path string) answer {
		return func(method, path string) answer { return c.do(method, path, "application/json", "{}") }
	}
	door, plain := as(t, f, "host-02", node), as(t, f, "host-03", node)
	anonymous := newClient(t, h, "")
	bearer := func(token string) func(method, path string) answer {
		return func(method, path string) answer {
			return anonymous.do(method, path, "application/json", "{}", "Authorization", "Bearer "+token)
		}
	}
	all := []caller{
		{"a forged token", []string{"anybody"}, bearer("forged")},
		{"a token without a rule", []string{"anybody"}, bearer("none")},
		{"nobody", []string{"anybody"}, with(newClient(t, h, ""))},
		{"a door for itself", []string{"anybody", "certificate", "hosts"}, with(door)},
		{"a plain host for itself", []string{"anybody", "certificate", "hosts"}, with(plain)},
		{"somebody without a role", []string{"anybody", "certificate"}, with(newClient(t, h, "eve", "somebody"))},
		{"the socket", []string{"anybody", "certificate", "viewer", "operator", "admin"}, with(&client{t: t, url: "http://picket", http: socketClient(t, h.Socket)})},
	}
	may := []string{"anybody", "certificate"}
	for _, role := range []struct{ name, group string }{{"viewer", apitest.Viewers}, {"operator", apitest.Operators}, {"admin", apitest.Admins}} {
		may = append(may, role.name)
		speaks := func(c *client) func(method, path string) answer {
			return func(method, path string) answer {
				return c.forwarded(method, path, []string{"u"}, []string{role.group})
			}
		}
		all = append(
			all, caller{"a " + role.name, slices.Clone(may), with(newClient(t, h, "u", role.group))},
			caller{"the token of a " + role.name, slices.Clone(may), bearer(role.name)},
			caller{"a door for a " + role.name, append(slices.Clone(may), "hosts"), speaks(door)},
			caller{"a plain host for a " + role.name, []string{"anybody", "hosts"}, speaks(plain)},
		)
	}
	return all
}

// No verb on any resource, and no other path, is reachable without a certificate of a role that allows it.
func TestEveryRouteWithEveryRole(t *testing.T) {
	longtest.SkipIfShort(t)
	f := startFleet(t, func(o *api.Options) {
		o.PeerHandler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "asked") })
		o.Levels, o.Backups, o.Images = levels{}, apitest.Backups{}, &apitest.Images{}
		o.RemoveImages = func(context.Context, []string, bool, string) ([]string, error) { return nil, nil }
		o.Joins, o.UserToken = apitest.Joins{}, roleAsToken(time.Hour)
		o.Pruner = &apitest.Pruner{}
		o.Diagnostics = &api.Diagnostics{}
		o.JobReport = func(context.Context, types.NamespacedName) (*job.Report, error) { return &job.Report{}, nil }
		o.Promoter = apitest.Promoter(func(name types.NamespacedName, _ api.Promotion) (string, error) {
			return "", apierrors.NewNotFound(apitest.DaemonSets, name.Name)
		})
	})
	h := f.Host("host-01")
	all := routes(t, newClient(t, h, "root", apitest.Admins))
	table := who(t)
	for row := range table {
		if path, method, _ := strings.Cut(row, " "); path[0] == '/' {
			all = append(all, route{path, method, method, path})
		}
	}
	everybody := callers(t, f, "host-01")
	for _, r := range all {
		least, ok := table[r.what+" "+r.verb]
		if !ok {
			t.Errorf("%s %s is not in the table of who may do what", r.what, r.verb)
			continue
		}
		for _, c := range everybody {
			a := c.do(r.method, r.path)
			refused := a.code == http.StatusForbidden || a.code == http.StatusUnauthorized
			if allowed := slices.Contains(c.may, least); allowed == refused {
				t.Errorf("%s %s by %s: %d, allowed should be %v\n%s", r.method, r.path, c.name, a.code, allowed, a.body)
			}
			isUnknown := c.name == "nobody" || c.name == "the socket" || c.name == "a forged token" || strings.Contains(c.name, "token") && least == "hosts"
			if refused && (a.code == http.StatusUnauthorized) != isUnknown {
				t.Errorf("%s %s by %s: %d", r.method, r.path, c.name, a.code)
			}
			if refused && a.status.Kind != "Status" || a.code >= 500 && a.code != http.StatusNotImplemented && !strings.Contains(a.body, "was not deleted") {
				t.Errorf("%s %s by %s: %d %s", r.method, r.path, c.name, a.code, a.body)
			}
		}
	}
	made := slices.DeleteFunc(h.Backend.Writes(), func(w cache.Write) bool {
		return w.Resource == apitest.Nodes && w.Object == nil // of a host that is not shown: it may have left, which the backend knows
	})
	if len(made) != 0 {
		t.Errorf("writes were made by requests without a valid body or object: %+v", made)
	}
}

type levels struct{}

func (levels) FleetLevel(context.Context) (fleetlevel.Status, error) { return fleetlevel.Status{}, nil }

func (levels) RaiseFleetLevel(context.Context, string) (string, error) { return "raised", nil }

// What `kubectl auth can-i` says of a path is what the path itself answers. TestOwnRoutesWithEveryRole also checks the list.
func TestAccessReviewOfPaths(t *testing.T) {
	f := startFleet(t)
	const reviews = "/apis/authorization.k8s.io/v1/self"
	for _, user := range []struct{ name, group string }{{"viewer", apitest.Viewers}, {"operator", apitest.Operators}, {"admin", apitest.Admins}} {
		c := newClient(t, f.Host("host-01"), user.name, user.group)
		for _, tt := range []struct{ method, path string }{
			{"GET", "/apis"},
			{"POST", "/apis"},
			{"POST", "/picket.io/v1/leave"},
			{"POST", "/picket.io/v1/admit/host-02"},
			{"DELETE", "/picket.io/v1/leave"},
			{"GET", "/picket.io/v1/nodes/host-01/log"},
		} {
			a := c.do(tt.method, tt.path+"?dryRun=All", "", "")
			allowed := a.code != http.StatusForbidden && a.code != http.StatusMethodNotAllowed
			body := fmt.Sprintf(`{"spec":{"nonResourceAttributes":{"path":%q,"verb":%q}}}`, tt.path, strings.ToLower(tt.method))
			if r := c.do("POST", reviews+"subjectaccessreviews", "application/json", body); r.code != 201 || strings.Contains(r.body, `"allowed":true`) != allowed {
				t.Errorf("%s %s by the %s: %d, and the review says %s", tt.method, tt.path, user.name, a.code, r.body)
			}
		}
	}
}

func TestAProxyAsksAboutTheProfilesOfItsDaemon(t *testing.T) {
	c := newClient(t, startFleet(t).Host("host-01"), "admin", apitest.Admins)
	body := fmt.Sprintf(`{"spec":{"user":"admin","groups":[%q],"nonResourceAttributes":{"path":"/debug/pprof/heap","verb":"get"}}}`, apitest.Admins)
	if r := c.do("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", "application/json", body); !strings.Contains(r.body, `"allowed":true`) {
		t.Errorf("the review says %d %s", r.code, r.body)
	}
}
