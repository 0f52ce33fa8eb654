package dashboard

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// actionRequest is the body that a page posts. Without Sure it requests a confirmation. Exactly repeats that field of the confirmation: the
// action runs only if the text is still the same.
type actionRequest struct {
	Action    string `json:"action"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Host      string `json:"host"` // only for hostActions
	Sure      bool   `json:"sure"`
	Exactly   string `json:"exactly"`
}

// confirmation describes an action before it runs: its effect, the equivalent command, and whether the user is authorized.
type confirmation struct {
	Title   string `json:"title"`
	Text    string `json:"text"`
	Exactly string `json:"exactly,omitempty"`
	Diff    *diff  `json:"diff,omitempty"`
	Command string `json:"command"`
	Allowed bool   `json:"allowed"`
	Reason  string `json:"reason,omitempty"` // why the user is not authorized
}

// action is an operation that the dashboard offers. %s stands for the object's name.
type action struct {
	title, text, command string
	plan                 func(ctx context.Context, u user, namespace, name string) (plan, error)
	// group, resource and verb are the required permission. Without a resource, it is the permission to post to the request's path.
	group, resource, verb string
}

// plan is the API request of an action.
type plan struct {
	request
	exactly string // describes the state that the request depends on, if that is more than the object's name
	diff    *diff  // what the request changes in a pod template
}

var actions = map[string]action{
	"pause": {
		title: "Pause the rollout of %s", text: "Hosts stop replacing healthy pods until you resume the rollout. A host that has already started its update finishes it. Failing pods are still replaced.",
		command: "picket rollout pause ds/%s", group: "apps", resource: "daemonsets", verb: "patch", plan: planAnnotate(daemonset.AnnotationPaused, `"true"`),
	},
	"resume": {
		title: "Resume the rollout of %s", text: "Hosts that are not up to date replace their pods, as many at a time as the DaemonSet's update strategy allows.",
		command: "picket rollout resume ds/%s", group: "apps", resource: "daemonsets", verb: "patch", plan: planAnnotate(daemonset.AnnotationPaused, "null"),
	},
	"promote": {
		title: "Promote the rollout of %s", text: "The current wave ends now. The next wave starts as soon as no host is updating.",
		command: "picket rollout promote ds/%s", plan: planPromote,
	},
	"restart": {
		title: "Restart the pods of %s", text: "A rolling update replaces every pod with a new pod.",
		command: "picket rollout restart ds/%s", group: "apps", resource: "daemonsets", verb: "patch",
		plan: func(_ context.Context, _ user, namespace, name string) (plan, error) {
			return planPatch(daemonSetPath(namespace, name), types.MergePatchType,
				`{"spec":{"template":{"metadata":{"annotations":{"kubectl.kubernetes.io/restartedAt":"`+time.Now().Format(time.RFC3339)+`"}}}}}`), nil
		},
	},
	"undo": {
		title: "Roll back %s to the previous revision", text: "A rolling update replaces the pods with pods of the previous revision.",
		command: "picket rollout undo ds/%s", group: "apps", resource: "daemonsets", verb: "patch", plan: planUndo,
	},
	"accept": {
		title: "Accept the restored revision of %s", text: "The update is no longer reported as failed, and you can apply the failed change again. No pod restarts.",
		command: "picket rollout accept ds/%s", group: "apps", resource: "daemonsets", verb: "patch", plan: planAccept,
	},
	"cordon": {
		title: "Cordon %s", text: "The host is marked as unschedulable, and its pods keep running. DaemonSets tolerate the cordon, so they still create and update pods on the host.",
		command: "picket cordon %s", resource: "nodes", verb: "patch", plan: planCordon(true),
	},
	"uncordon": {
		title: "Uncordon %s", text: "The host is marked as schedulable again.",
		command: "picket uncordon %s", resource: "nodes", verb: "patch", plan: planCordon(false),
	},
	"delete": {
		title: "Delete pod %s", text: "The pod's containers are stopped within their grace period. If the pod belongs to a DaemonSet, a new pod is created on the same host.",
		command: "picket delete pod %s", resource: "pods", verb: "delete",
		plan: func(_ context.Context, _ user, namespace, name string) (plan, error) {
			return plan{request: request{method: http.MethodDelete, path: podPath(namespace, name)}}, nil
		},
	},
}

func planPatch(path string, kind types.PatchType, body string) plan {
	return plan{request: request{method: http.MethodPatch, path: path, query: url.Values{"fieldManager": {"picket-dashboard"}}, contentType: string(kind), body: []byte(body)}}
}

// planAnnotate sets an annotation of a daemon set. value is JSON.
func planAnnotate(key, value string) func(context.Context, user, string, string) (plan, error) {
	return func(_ context.Context, _ user, namespace, name string) (plan, error) {
		return planPatch(daemonSetPath(namespace, name), types.MergePatchType, `{"metadata":{"annotations":{"`+key+`":`+value+`}}}`), nil
	}
}

func planCordon(on bool) func(context.Context, user, string, string) (plan, error) {
	return func(_ context.Context, _ user, _, name string) (plan, error) {
		return planPatch(pathNodes+"/"+name, types.MergePatchType, fmt.Sprintf(`{"spec":{"unschedulable":%v}}`, on)), nil
	}
}

// planPromote ends the currently open wave only. Warnings are part of the confirmation, so it does not cover a canary that fails
// afterwards.
func planPromote(ctx context.Context, u user, namespace, name string) (plan, error) {
	why := &whyinfo.Why{}
	if err := u.api.get(ctx, route.DaemonSetWhy.Path(namespace, name), nil, why); err != nil {
		return plan{}, err
	}
	open, ok := promotableWave(why.Waves)
	if !ok {
		return plan{}, &Refusal{http.StatusConflict, "cannot promote the rollout: no wave is in progress, or the current wave is the last wave"}
	}
	exactly := fmt.Sprintf("This ends %s of the rollout of revision %d.", describeWave(why.Waves, open), why.Rollout.Revision)
	if hosts := anomalousHosts(why); len(hosts) > 0 {
		exactly += " It accepts the anomaly on " + daemonset.Named(hosts) + "."
	}
	if warning := daemonset.PromotionWarning(why); warning != "" {
		exactly += " Warning: " + warning + ". Promote anyway?"
	}
	return plan{exactly: exactly, request: request{
		method: http.MethodPost, path: route.DaemonSetPromote.Path(namespace, name),
		query: url.Values{"generation": {strconv.FormatInt(why.Generation, 10)}},
	}}, nil
}

// planUndo applies the previous revision, as kubectl does.
func planUndo(ctx context.Context, u user, namespace, name string) (plan, error) {
	ds := &appsv1.DaemonSet{}
	if err := u.api.get(ctx, daemonSetPath(namespace, name), nil, ds); err != nil {
		return plan{}, err
	}
	revisions, err := u.listRevisions(ctx, ds)
	if err != nil {
		return plan{}, err
	}
	if len(revisions) < 2 {
		return plan{}, &Refusal{http.StatusConflict, "cannot roll back " + name + ": it has no previous revision"}
	}
	to := revisions[len(revisions)-2]
	if revisionmeta.IsFailedRevision(ds, &to) {
		return plan{}, &Refusal{http.StatusConflict, fmt.Sprintf("cannot roll back %s: its previous revision %d has failed. "+
			"Apply a corrected version, or choose another revision with picket rollout undo --to-revision", name, to.Revision)}
	}
	p := planPatch(daemonSetPath(namespace, name), types.StrategicMergePatchType, string(to.Data.Raw))
	p.exactly = fmt.Sprintf("This restores revision %d (%s).", to.Revision, strings.Join(imagesOf(to), ", "))
	if warning := revisionmeta.NotRestored(&to); warning != "" {
		p.exactly += " Warning: " + warning + "."
	}
	p.diff = u.diffRevisions(ctx, ds, revisions[len(revisions)-1], to)
	return p, nil
}

// planAccept ends the failure of an update that was rolled back. The confirmation names the revision, so it does not cover a later failure.
func planAccept(ctx context.Context, u user, namespace, name string) (plan, error) {
	ds := &appsv1.DaemonSet{}
	if err := u.api.get(ctx, daemonSetPath(namespace, name), nil, ds); err != nil {
		return plan{}, err
	}
	revisions, err := u.listRevisions(ctx, ds)
	if err != nil {
		return plan{}, err
	}
	if !revisionmeta.HasFailed(ds) || len(revisions) == 0 {
		return plan{}, &Refusal{http.StatusConflict, name + " has no rollback to accept"}
	}
	p, err := planAnnotate(revisionmeta.AnnotationFailed, "null")(ctx, u, namespace, name)
	current := revisions[len(revisions)-1]
	p.exactly = fmt.Sprintf("This keeps revision %d (%s).", current.Revision, strings.Join(imagesOf(current), ", "))
	if outdated, found := report.OutdatedConfig(ds); found {
		p.exactly += " Warning: " + outdated.Message + "."
	}
	return p, err
}

const maxActionBytes = 4096

// handleAction returns the confirmation for an action, or runs the action if it is confirmed.
func (u user) handleAction(r *http.Request) (any, error) {
	var o actionRequest
	if r.Header.Get("Content-Type") != mediaJSON { // other types could come from a form on another site
		return nil, &Refusal{http.StatusUnsupportedMediaType, "the Content-Type of an action must be application/json"}
	}
	if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, maxActionBytes)).Decode(&o); err != nil {
		return nil, &Refusal{http.StatusBadRequest, "cannot read the action: " + err.Error()}
	}
	namespace, name, err := parseObjectName(url.Values{"namespace": {o.Namespace}, "name": {o.Name}})
	a, known := actions[o.Action]
	if o.Host != "" {
		a, known = actionOnHost(stopped.Action(o.Action), o.Host)
	}
	switch {
	case err != nil:
		return nil, err
	case !known:
		return nil, &Refusal{http.StatusBadRequest, fmt.Sprintf("unknown action %q", o.Action)}
	}
	p, err := a.plan(r.Context(), u, namespace, name)
	switch {
	case err != nil:
		return nil, err
	case !o.Sure:
		q, err := u.buildConfirmation(r.Context(), a, p.request, namespace, name)
		q.Exactly, q.Diff = p.exactly, p.diff
		return q, err
	case o.Exactly != p.exactly:
		return nil, &Refusal{http.StatusConflict, "Nothing was changed, because the DaemonSet's state changed while the dialog was open. The confirmation is now: " + p.exactly}
	}
	var done struct {
		Kind, Message string
	}
	if err := u.api.send(r.Context(), p.request, &done); err != nil {
		return nil, err
	}
	if done.Kind != "Status" { // the response is the object, which may have a message field of its own
		done.Message = ""
	}
	return map[string]string{"done": done.Message}, nil
}

// buildConfirmation describes an action, and checks with the API whether the user is authorized.
func (u user) buildConfirmation(ctx context.Context, a action, req request, namespace, name string) (confirmation, error) {
	q := confirmation{Title: fmt.Sprintf(a.title, name), Text: a.text, Command: fmt.Sprintf(a.command, name)}
	if a.resource != "nodes" {
		q.Command += report.NamespaceFlag(namespace)
	}
	review := authorizationv1.SelfSubjectAccessReview{TypeMeta: metav1.TypeMeta{APIVersion: "authorization.k8s.io/v1", Kind: "SelfSubjectAccessReview"}}
	if a.resource == "" {
		review.Spec.NonResourceAttributes = &authorizationv1.NonResourceAttributes{Path: req.path, Verb: "post"}
	} else {
		review.Spec.ResourceAttributes = &authorizationv1.ResourceAttributes{Namespace: namespace, Verb: a.verb, Group: a.group, Resource: a.resource, Name: name}
	}
	body, err := json.Marshal(review)
	if err != nil {
		return q, err
	}
	err = u.api.send(ctx, request{method: http.MethodPost, path: "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", contentType: mediaJSON, body: body}, &review)
	q.Allowed = review.Status.Allowed
	if !q.Allowed {
		q.Reason = review.Status.Reason
	}
	return q, err
}
