package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// user handles the requests of one dashboard user, with that user's permissions.
type user struct{ api API }

// parseObjectName returns the namespace and name in a query. It validates them, because they become part of API paths.
func parseObjectName(query url.Values) (namespace, name string, err error) {
	namespace, name = query.Get("namespace"), query.Get("name")
	for _, part := range []string{cmp.Or(namespace, metav1.NamespaceDefault), name} {
		if problems := validation.IsDNS1123Subdomain(part); len(problems) > 0 {
			return "", "", &Refusal{http.StatusBadRequest, fmt.Sprintf("invalid name %q: %s", part, problems[0])}
		}
	}
	return namespace, name, nil
}

// getUserInfo returns the user's identity according to the API.
func (u user) getUserInfo(r *http.Request) (any, error) {
	review := &authenticationv1.SelfSubjectReview{}
	err := u.api.send(r.Context(), request{
		method: http.MethodPost, path: "/apis/authentication.k8s.io/v1/selfsubjectreviews", contentType: mediaJSON,
		body: []byte(`{"apiVersion":"authentication.k8s.io/v1","kind":"SelfSubjectReview"}`),
	}, review)
	return review.Status.UserInfo, err
}

// mediaTable asks for the columns that kubectl prints.
const mediaTable = "application/json;as=Table;v=v1;g=meta.k8s.io"

// getTable returns a list as kubectl prints it, or nil after an error: the page is useful without the list.
func (u user) getTable(ctx context.Context, path, fieldSelector string) json.RawMessage {
	var rows json.RawMessage
	if u.api.send(ctx, request{path: path, query: url.Values{"fieldSelector": {fieldSelector}}, accept: mediaTable}, &rows) != nil {
		return nil
	}
	return rows
}

// getUsage returns the resource usage of a host or, with a namespace, of a pod. Measuring takes a second, so pages request it separately.
func (u user) getUsage(r *http.Request) (any, error) {
	namespace, name, err := parseObjectName(r.URL.Query())
	if err != nil {
		return nil, err
	}
	path := "/nodes/" + name
	if namespace != "" {
		path = "/namespaces/" + namespace + "/pods/" + name
	}
	var usage json.RawMessage
	err = u.api.get(r.Context(), "/apis/metrics.k8s.io/v1beta1"+path, nil, &usage)
	return usage, err
}

type hostPage struct {
	Node      *corev1.Node                                        `json:"node"`
	Daemons   map[corev1.NodeConditionType]report.DaemonCondition `json:"daemons,omitempty"`
	Rebooting bool                                                `json:"rebooting,omitempty"`
	Times     times                                               `json:"times,omitempty"`
	Pods      json.RawMessage                                     `json:"pods"`
	Events    *eventList                                          `json:"events"`
}

func (u user) getHost(r *http.Request) (any, error) {
	_, name, err := parseObjectName(r.URL.Query())
	if err != nil {
		return nil, err
	}
	ctx, page := r.Context(), hostPage{Node: &corev1.Node{}}
	if err := u.api.get(ctx, pathNodes+"/"+name, nil, page.Node); err != nil {
		return nil, err
	}
	page.Daemons, page.Rebooting = report.DaemonConditions(page.Node), report.IsRebooting(page.Node)
	page.Times = timesOfHost(page.Node)
	page.Pods = u.getTable(ctx, "/api/v1/pods", "spec.nodeName="+name)
	page.Events = u.listEvents(ctx, "Node", "", name)
	return page, nil
}

type podPage struct {
	Pod    *corev1.Pod `json:"pod"`
	Why    string      `json:"why"` // why the pod does not run or is unstable; "" if it is healthy
	Events *eventList  `json:"events"`
}

func (u user) getPod(r *http.Request) (any, error) {
	namespace, name, err := parseObjectName(r.URL.Query())
	if err != nil {
		return nil, err
	}
	ctx, page := r.Context(), podPage{Pod: &corev1.Pod{}}
	if err := u.api.get(ctx, podPath(namespace, name), nil, page.Pod); err != nil {
		return nil, err
	}
	page.Why = report.DiagnosePod(podReader(u), page.Pod).Message
	page.Events = u.listEvents(ctx, "Pod", namespace, name)
	return page, nil
}

type daemonSetPage struct {
	Why    *whyinfo.Why `json:"why"` // Hosts is omitted in a large fleet, and Waves has only those of whyinfo.WithHosts
	Groups []group      `json:"groups"`
	Times  times        `json:"times,omitempty"`
	// Overrides has the override of each host of Why as text. It is omitted if no host has an override.
	Overrides map[string]string `json:"overrides,omitempty"`
	// Outlook is what happens next while a new pod is in trouble.
	Outlook     string           `json:"outlook,omitempty"`
	Comparisons []comparisonView `json:"comparisons,omitempty"`
	// MoreComparisons counts the hosts whose comparison is omitted.
	MoreComparisons int          `json:"moreComparisons,omitempty"`
	Failure         *failureView `json:"failure,omitempty"`
	HeldByAnomaly   bool         `json:"heldByAnomaly"`
	CanPromote      bool         `json:"canPromote"`
	Paused          bool         `json:"paused"`
	Revisions       []revision   `json:"revisions"` // the newest first
	Events          *eventList   `json:"events"`
}

// group holds hosts with the same state and reason.
type group struct {
	First    whyinfo.Host `json:"first"`
	Names    []string     `json:"names"` // at most maxListedHosts
	Count    int          `json:"count"`
	Troubled bool         `json:"troubled"`
	Override string       `json:"override,omitempty"` // omitted if no host of any group has an override
}

// describeHosts derives Groups and Overrides from Why.
func (p *daemonSetPage) describeHosts() {
	hasOverrides := report.HasOverrides(p.Why.Hosts)
	for _, g := range report.GroupHosts(p.Why.Hosts) {
		row := group{First: g.First, Names: g.Names[:min(len(g.Names), maxListedHosts)], Count: len(g.Names), Troubled: report.HasProblem(g.First)}
		if hasOverrides {
			row.Override = g.OverrideText()
		}
		p.Groups = append(p.Groups, row)
	}
	if len(p.Why.Hosts) > report.ManyHosts {
		p.Why.Hosts = nil
	} else if hasOverrides {
		p.Overrides = map[string]string{}
		for _, h := range p.Why.Hosts {
			p.Overrides[h.Host] = report.OverrideText(h)
		}
	}
}

func (u user) getDaemonSet(r *http.Request) (any, error) {
	namespace, name, err := parseObjectName(r.URL.Query())
	if err != nil {
		return nil, err
	}
	ctx, page, ds := r.Context(), daemonSetPage{Why: &whyinfo.Why{}, Groups: []group{}}, &appsv1.DaemonSet{}
	if err := u.api.get(ctx, daemonSetPath(namespace, name), nil, ds); err != nil {
		return nil, err
	}
	if err := u.api.get(ctx, route.DaemonSetWhy.Path(namespace, name), nil, page.Why); err != nil {
		return nil, err
	}
	report.MarkSlowStarts(page.Why, time.Now())
	report.DiagnoseHosts(podReader(u), page.Why)
	page.Comparisons, page.MoreComparisons = u.api.describeComparisons(ctx, page.Why)
	page.HeldByAnomaly = isHeldByAnomaly(ds, page.Why)
	page.Times = timesOfUpdate(page.Why)
	page.describeHosts()
	_, page.CanPromote = promotableWave(page.Why.Waves)
	page.Why.Waves = whyinfo.WithHosts(page.Why.Waves)
	page.Paused, page.Outlook = daemonset.Paused(ds), report.ConditionOf(ds, failure.ConditionAtRisk).Message
	if failed := report.ConditionOf(ds, failure.ConditionFailed); failed.Message != "" {
		page.Failure = u.api.describeFailure(ctx, failed.Message, page.Why)
	}
	revisions, err := u.listRevisions(ctx, ds)
	if err != nil {
		return nil, err
	}
	page.Revisions = u.describeRevisions(ctx, ds, revisions)
	page.Events = u.listEvents(ctx, "DaemonSet", namespace, name)
	return page, nil
}

// getHistory returns the changes of all DaemonSets.
func (u user) getHistory(r *http.Request) (any, error) {
	var list json.RawMessage
	err := u.api.get(r.Context(), route.History, nil, &list)
	return list, err
}

// findPod returns the pod of a daemon set on a host; "" if there is none.
func (u user) findPod(r *http.Request) (any, error) {
	namespace, name, err := parseObjectName(r.URL.Query())
	if err != nil {
		return nil, err
	}
	why, found := &whyinfo.Why{}, map[string]string{"pod": ""}
	err = u.api.get(r.Context(), route.DaemonSetWhy.Path(namespace, name), nil, why)
	for _, h := range why.Hosts {
		if h.Host == r.URL.Query().Get("host") {
			found["pod"] = h.Pod
		}
	}
	return found, err
}

// serveYAML sends an object as `kubectl get -o yaml` prints it.
func (u user) serveYAML(w http.ResponseWriter, r *http.Request) {
	namespace, name, err := parseObjectName(r.URL.Query())
	path := map[string]string{
		"host": pathNodes + "/" + name, "daemonset": daemonSetPath(namespace, name), "job": jobPath(namespace, name), "pod": podPath(namespace, name),
	}[r.URL.Query().Get("kind")]
	if err == nil && path == "" {
		err = &Refusal{http.StatusBadRequest, "kind must be host, daemonset, job or pod"}
	}
	u.proxyText(w, r, request{path: path, accept: "application/yaml"}, err)
}

// logStreamTimeout limits how long one request follows a log, for the same reason as liveStreamTimeout. The page then reconnects.
const logStreamTimeout = time.Hour

// tailLines is the number of existing lines that a log starts with.
const tailLines = "1000"

// serveLog sends the end of a container's log, or the whole log with download=true. With follow=true it streams new output too.
func (u user) serveLog(w http.ResponseWriter, r *http.Request) {
	params := r.URL.Query()
	namespace, name, err := parseObjectName(params)
	download, query := params.Get("download") == "true", url.Values{"timestamps": {"true"}}
	if !download {
		query.Set("tailLines", tailLines)
	}
	for _, key := range []string{"container", "follow", "previous"} {
		if value := params.Get(key); value != "" {
			query.Set(key, value)
		}
	}
	ctx, cancel := context.WithTimeout(r.Context(), logStreamTimeout)
	defer cancel()
	truncated := u.proxyText(w, r.WithContext(ctx), request{path: podPath(namespace, name) + "/log", query: query, accept: "*/*"}, err)
	if truncated && download {
		panic(http.ErrAbortHandler) // the browser must not save a part of the log as if it were complete
	}
}

// proxyText streams the API's response as plain text, and reports whether it broke off. If err is not nil, it sends that error instead.
func (u user) proxyText(w http.ResponseWriter, r *http.Request, req request, err error) (truncated bool) {
	var response *http.Response
	if err == nil {
		response, err = u.api.do(r.Context(), req)
	}
	if err != nil {
		writeError(w, err)
		return false
	}
	defer response.Body.Close()
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	out := newStream(w, r)
	defer out.close()
	_ = out.send("") // flush the headers, so that the browser knows that the log exists
	_, err = io.Copy(out, response.Body)
	return err != nil
}
