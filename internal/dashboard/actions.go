package dashboard

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/report"
)

// actionRequest is the body that a page posts. Without Sure it requests a confirmation. Exactly repeats that field of the confirmation: the
// action runs only if the text is still the same.
type actionRequest struct {
	Action    string `json:"action"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Sure      bool   `json:"sure"`
	Exactly   string `json:"exactly"`
}

// confirmation describes an action before it runs: its effect, the equivalent command, and whether the user is authorized.
type confirmation struct {
	Title   string `json:"title"`
	Text    string `json:"text"`
	Exactly string `json:"exactly,omitempty"`
	Command string `json:"command"`
	Allowed bool   `json:"allowed"`
	Reason  string `json:"reason,omitempty"` // why the user is not authorized
}

// action is an operation that the dashboard offers. %s stands for the object's name.
type action struct {
	title, text, command string
	// plan returns the API request. exactly describes the state that the request depends on, if that is more than the object's name.
	plan func(ctx context.Context, u user, namespace, name string) (req request, exactly string, err error)
	// group, resource and verb are the required permission. Without a resource, it is the permission to post to the request's path.
	group, resource, verb string
}

var actions = map[string]action{
	"pause": {
		title: "Pause the rollout of %s", text: "No host takes a healthy pod down for an update any more, until you resume. An update that has begun on a host finishes there. Pods that fail are replaced all the same.",
		command: "picket rollout pause ds/%s", group: "apps", resource: "daemonsets", verb: "patch", plan: planAnnotate(daemonset.AnnotationPaused, `"true"`),
	},
	"resume": {
		title: "Resume the rollout of %s", text: "Hosts that are not up to date replace their pods, one after the other or as many at once as the daemon set allows.",
		command: "picket rollout resume ds/%s", group: "apps", resource: "daemonsets", verb: "patch", plan: planAnnotate(daemonset.AnnotationPaused, "null"),
	},
	"promote": {
		title: "Let the rollout of %s go on", text: "The open wave ends now, and the next one begins as soon as no host is updating.",
		command: "picket rollout promote ds/%s", plan: planPromote,
	},
	"restart": {
		title: "Restart the pods of %s", text: "Every pod is replaced by a new one, host after host as in an update.",
		command: "picket rollout restart ds/%s", group: "apps", resource: "daemonsets", verb: "patch",
		plan: func(_ context.Context, _ user, namespace, name string) (request, string, error) {
			return patchRequest(daemonSetPath(namespace, name), types.MergePatchType,
				`{"spec":{"template":{"metadata":{"annotations":{"kubectl.kubernetes.io/restartedAt":"`+time.Now().Format(time.RFC3339)+`"}}}}}`), "", nil
		},
	},
	"undo": {
		title: "Go back to the previous revision of %s", text: "The pods get the template that they had before, host after host as in an update.",
		command: "picket rollout undo ds/%s", group: "apps", resource: "daemonsets", verb: "patch", plan: planUndo,
	},
	"cordon": {
		title: "Cordon %s", text: "The host gets no new pods but those of daemon sets: these tolerate the cordon, also new ones and updates. All that runs there stays.",
		command: "picket cordon %s", resource: "nodes", verb: "patch", plan: planCordon(true),
	},
	"uncordon": {
		title: "Uncordon %s", text: "The host may get new pods again.",
		command: "picket uncordon %s", resource: "nodes", verb: "patch", plan: planCordon(false),
	},
	"delete": {
		title: "Delete the pod %s", text: "Its containers are stopped, with their grace period. A daemon set then starts a new pod on the same host.",
		command: "picket delete pod %s", resource: "pods", verb: "delete",
		plan: func(_ context.Context, _ user, namespace, name string) (request, string, error) {
			return request{method: http.MethodDelete, path: podPath(namespace, name)}, "", nil
		},
	},
}

func patchRequest(path string, kind types.PatchType, body string) request {
	return request{method: http.MethodPatch, path: path, query: url.Values{"fieldManager": {"picket-dashboard"}}, contentType: string(kind), body: []byte(body)}
}

// planAnnotate sets an annotation of a daemon set. value is JSON.
func planAnnotate(key, value string) func(context.Context, user, string, string) (request, string, error) {
	return func(_ context.Context, _ user, namespace, name string) (request, string, error) {
		return patchRequest(daemonSetPath(namespace, name), types.MergePatchType, `{"metadata":{"annotations":{"`+key+`":`+value+`}}}`), "", nil
	}
}

func planCordon(on bool) func(context.Context, user, string, string) (request, string, error) {
	return func(_ context.Context, _ user, _, name string) (request, string, error) {
		return patchRequest(pathNodes+"/"+name, types.MergePatchType, fmt.Sprintf(`{"spec":{"unschedulable":%v}}`, on)), "", nil
	}
}

// planPromote ends the currently open wave only. Warnings are part of the confirmation, so it does not cover a canary that fails
// afterwards.
func planPromote(ctx context.Context, u user, namespace, name string) (request, string, error) {
	why := &daemonset.Why{}
	if err := u.api.get(ctx, whyPath(namespace, name), nil, why); err != nil {
		return request{}, "", err
	}
	begun := []string{daemonset.WaveOpen, daemonset.WaveSoaking, daemonset.WaveHeld, daemonset.WaveStuck}
	open := slices.IndexFunc(why.Waves, func(w daemonset.WhyWave) bool { return slices.Contains(begun, w.State) })
	if open < 0 || open == len(why.Waves)-1 {
		return request{}, "", &Refusal{http.StatusConflict, "no wave is open that another one follows"}
	}
	exactly := fmt.Sprintf("It ends wave %d of %d (%s) of the update to revision %d.", open+1, len(why.Waves), why.Waves[open].Selector, why.Rollout.Revision)
	if warning := why.PromotionWarning(); warning != "" {
		exactly += " Warning: " + warning + ". Promote anyway?"
	}
	return request{
		method: http.MethodPost, path: strings.TrimSuffix(whyPath(namespace, name), "why") + "promote",
		query: url.Values{"generation": {strconv.FormatInt(why.Generation, 10)}},
	}, exactly, nil
}

// planUndo applies the previous revision, as kubectl does.
func planUndo(ctx context.Context, u user, namespace, name string) (request, string, error) {
	ds := &appsv1.DaemonSet{}
	if err := u.api.get(ctx, daemonSetPath(namespace, name), nil, ds); err != nil {
		return request{}, "", err
	}
	revisions, err := u.listRevisions(ctx, ds)
	if err != nil {
		return request{}, "", err
	}
	if len(revisions) < 2 {
		return request{}, "", &Refusal{http.StatusConflict, name + " has no earlier revision"}
	}
	to := revisions[len(revisions)-2]
	return patchRequest(daemonSetPath(namespace, name), types.StrategicMergePatchType, string(to.Data.Raw)),
		fmt.Sprintf("It is revision %d, with %s.", to.Revision, strings.Join(imagesOf(to), ", ")), nil
}

const maxActionBytes = 4096

// handleAction returns the confirmation for an action, or runs the action if it is confirmed.
func (u user) handleAction(r *http.Request) (any, error) {
	var o actionRequest
	if r.Header.Get("Content-Type") != mediaJSON { // other types could come from a form on another site
		return nil, &Refusal{http.StatusUnsupportedMediaType, "an action is sent as JSON"}
	}
	if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, maxActionBytes)).Decode(&o); err != nil {
		return nil, &Refusal{http.StatusBadRequest, "cannot read the action: " + err.Error()}
	}
	namespace, name, err := parseObjectName(url.Values{"namespace": {o.Namespace}, "name": {o.Name}})
	a, known := actions[o.Action]
	switch {
	case err != nil:
		return nil, err
	case !known:
		return nil, &Refusal{http.StatusBadRequest, fmt.Sprintf("there is no action %q", o.Action)}
	}
	req, exactly, err := a.plan(r.Context(), u, namespace, name)
	switch {
	case err != nil:
		return nil, err
	case !o.Sure:
		q, err := u.buildConfirmation(r.Context(), a, req, namespace, name)
		q.Exactly = exactly
		return q, err
	case o.Exactly != exactly:
		return nil, &Refusal{http.StatusConflict, "Nothing was done, because this has changed since the question. Now the question would be: " + exactly}
	}
	var done struct {
		Kind, Message string
	}
	if err := u.api.send(r.Context(), req, &done); err != nil {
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
