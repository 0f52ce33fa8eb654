package api_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// The hosts of the tests' fleet: two doors and a plain host.
var threeHosts = []pki.Host{{Node: "host-01", Door: true}, {Node: "host-02", Door: true}, {Node: "host-03"}}

// startFleet serves three hosts, each with a pod that all of them know of: web-1 on host-01 and so on. What a host knows of
// another's pod is less than that one does: it takes the container's image for "heard", and knows no events.
func startFleet(t testing.TB, configure ...func(*api.Options)) *apitest.Fleet {
	t.Helper()
	// The first write loads the field types. Under the race detector on a busy machine, a forwarding host would not wait for that.
	api.Manage(nil, &corev1.ConfigMap{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"}}, "test")
	f := apitest.StartFleet(t, threeHosts, configure...)
	for _, at := range threeHosts {
		h := f.Host(at.Node)
		populate(t, h)
		for i, on := range threeHosts {
			h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: on.Node, UID: types.UID("uid-" + on.Node)}})
			pod := podOn(on.Node, fmt.Sprintf("web-%d", i+1))
			if at.Node == on.Node {
				pod.Status.ContainerStatuses[0].Image = "busybox:known"
				h.Cache.Set(apitest.Events, eventOf(pod.Name, "Pod", on.Node, string(pod.UID)))
				h.Cache.Set(apitest.Events, eventOf(on.Node, "Node", on.Node, on.Node))
			}
			h.Cache.Set(apitest.Pods, pod)
		}
		h.Backend.OnLogs = func(_ context.Context, pod *corev1.Pod, _ *corev1.PodLogOptions, w io.Writer) error {
			_, err := fmt.Fprintf(w, "%s says hello on %s\n", pod.Name, at.Node)
			return err
		}
	}
	return f
}

func podOn(node, name string) *corev1.Pod {
	controller := true
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Namespace: "default", UID: types.UID("uid-" + name), Labels: map[string]string{"app": "web"},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: appsv1.SchemeGroupVersion.String(), Kind: "DaemonSet", Name: "web", UID: "ds", Controller: &controller}},
		},
		Spec: corev1.PodSpec{
			NodeName: node, Containers: []corev1.Container{{Name: "main", Image: "busybox:1.36"}},
			SecurityContext: &corev1.PodSecurityContext{}, // kubectl debug takes it for granted
		},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: "10.88.0.7",
			ContainerStatuses: []corev1.ContainerStatus{{
				Name: "main", Ready: true, Image: "busybox:heard", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
			}},
		},
	}
}

func eventOf(name, kind, on, uid string) *corev1.Event {
	e := &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Name: name + ".1", Namespace: "default", UID: types.UID("event-" + name)},
		InvolvedObject: corev1.ObjectReference{Kind: kind, Name: name, UID: types.UID(uid), APIVersion: "v1"},
		Reason:         "Started", Message: kind + " " + name + " as " + on + " saw it", Type: corev1.EventTypeNormal, Count: 1, LastTimestamp: metav1.Now(),
	}
	if kind == "Pod" {
		e.InvolvedObject.Namespace = "default"
	}
	return e
}

// What kubectl prints about a pod of another host is what that host knows.
func TestKubectlThroughAnotherDoor(t *testing.T) {
	f := startFleet(t)
	k := f.Host("host-01").Kubectl(t, "alice", apitest.Admins)
	for _, tt := range []struct {
		args string
		want []string
	}{
		{"get pods -o wide", []string{"web-1 1/1 Running", "web-2 1/1 Running", "host-02", "web-3 1/1 Running"}},
		{"get pod web-2", []string{"NAME READY STATUS RESTARTS AGE", "web-2 1/1 Running"}},
		{"get pod web-2 -o yaml", []string{"image: busybox:known"}},
		{"get pod web-2 --subresource=status -o yaml", []string{"image: busybox:known"}},
		{"logs web-2", []string{"web-2 says hello on host-02"}},
		{"logs web-3", []string{"web-3 says hello on host-03"}},
		{"describe pod web-2", []string{"Image: busybox:1.36", "Pod web-2 as host-02 saw it"}},
		{"describe node host-02", []string{"Node host-02 as host-02 saw it"}},
		{"events --for pod/web-2", []string{"Pod web-2 as host-02 saw it"}},
		{"wait pod/web-2 --for=jsonpath={.status.phase}=Running --timeout=20s", []string{"condition met"}},
	} {
		r := k.Try("", strings.Split(tt.args, " ")...)
		if r.Code != 0 || strings.Contains(r.Err, "Warning") {
			t.Errorf("kubectl %s: exit %d %s", tt.args, r.Code, r.Err)
		}
		wantAll(t, fieldsOf(r.Out), tt.want...)
	}
}

// Events are kept where they happened, and shown everywhere; of a host that is out of reach a warning says that its are missing.
func TestEventsOfTheFleet(t *testing.T) {
	f := startFleet(t)
	h := f.Host("host-01")
	k := h.Kubectl(t, "alice", apitest.Admins)
	wantAll(t, k.Run("", "get", "events"), "web-1 as host-01 saw it", "web-2 as host-02 saw it", "web-3 as host-03 saw it")
	silent := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: "NodeStatusUnknown", LastTransitionTime: metav1.Unix(1798718400, 0)}
	h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-02"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{silent}}})
	wantAll(t, fieldsOf(k.Try("", "describe", "node", "host-02").Out), "HolderIdentity: host-02", "RenewTime: Thu, 31 Dec 2026")
	f.Cut("host-03")
	r := k.Try("", "get", "events", "--field-selector", "reason=Started")
	wantAll(t, r.Err, "Warning: events from host-02 are not shown: host is unreachable", "Warning: events from host-03 are not shown: host-03 cannot be reached")
	if r.Code != 0 || !strings.Contains(r.Out, "web-1 as host-01 saw it") || strings.Contains(r.Out, "web-2") {
		t.Errorf("exit %d\n%s", r.Code, r.Out)
	}
	for i := range 6000 {
		event := eventOf(fmt.Sprint("x", i), "Pod", "host-01", "")
		h.Cache.Set(apitest.Events, event)
	}
	h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-02"}})
	wantAll(t, k.Try("", "get", "events", "-o", "name").Err, "Warning: events from host-02, host-03 are not shown: there are more than 5000")
}

func TestEventsInALargeFleet(t *testing.T) {
	f := startFleet(t)
	h := f.Host("host-01")
	h.Backend.OnWhy = func(types.NamespacedName) (*whyinfo.Why, error) {
		return &whyinfo.Why{Hosts: []whyinfo.Host{
			{Host: "host-03", Placed: true, State: reasons.NotReady}, {Host: "other-7", Placed: true, State: reasons.Available},
		}}, nil
	}
	door := map[string]string{pki.AnnotationDoor: "true"}
	h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-02", Annotations: door}})
	for i := range 100 { // a request to one of these would fail, with a warning
		h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("other-", i)}})
	}
	for _, at := range threeHosts {
		f.Host(at.Node).Cache.Set(apitest.Events, eventOf("web", "DaemonSet", at.Node, "ds"))
	}
	r := h.Kubectl(t, "alice", apitest.Admins).Try("", "get", "events", "--field-selector", "involvedObject.kind=DaemonSet,involvedObject.name=web")
	wantAll(t, r.Out, "web as host-01 saw it", "web as host-02 saw it", "web as host-03 saw it")
	if wantAll(t, r.Err, "(3 of 103 hosts)"); strings.Contains(r.Err, "other-") {
		t.Errorf("other hosts were asked: %s", r.Err)
	}

	for i := 100; i < 500; i++ {
		h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("other-", i)}})
	}
	r = h.Kubectl(t, "alice", apitest.Admins).Try("", "get", "events")
	wantAll(t, r.Out, "web as host-01 saw it", "web as host-02 saw it")
	if wantAll(t, r.Err, "(2 of 503 hosts)"); strings.Contains(r.Err, "other-") {
		t.Errorf("other hosts were asked for all events: %s", r.Err)
	}
	event := eventOf("web-3", "Pod", "host-03", "")
	event.Name = "web-3.0123456789abcdef"
	f.Host("host-03").Cache.Set(apitest.Events, event)
	wantAll(t, h.Kubectl(t, "alice", apitest.Admins).Try("", "get", "event", event.Name).Out, "web-3 as host-03 saw it")
}

// Who follows events follows those of all hosts, whichever is asked, and misses none since the list; of a pod, those of its host.
func TestFollowTheFleetsEvents(t *testing.T) {
	f := startFleet(t)
	h := f.Host("host-01")
	c := newClient(t, h, "vera", apitest.Viewers)
	happen := func(node, name string) {
		f.Host(node).Cache.Set(apitest.Events, eventOf(name, "Pod", node, ""))
	}
	list := c.do("GET", "/api/v1/events", "", "")
	var meta struct{ Metadata metav1.ListMeta }
	if err := json.Unmarshal([]byte(list.body), &meta); err != nil {
		t.Fatal(err)
	}
	happen("host-02", "between")
	all := c.watch("/api/v1/events?watch=true&resourceVersion=" + meta.Metadata.ResourceVersion)
	defer all.body.Close()
	one := c.watch("/api/v1/events?watch=true&fieldSelector=involvedObject.name%3Dweb-2,involvedObject.namespace%3Ddefault,involvedObject.kind%3DPod")
	defer one.body.Close()
	one.expect("ADDED web-2.1") // what had happened when it began
	all.expect("ADDED between.1")
	happen("host-03", "after")
	after := all.next()
	if after.Type != "ADDED" || after.Object.Name != "after.1" || after.Object.ResourceVersion < meta.Metadata.ResourceVersion {
		t.Errorf("%+v", after)
	}
	// Where the other hosts stood is known of lists alone.
	h.Cache.Set(apitest.Events, eventOf("own", "Pod", "host-01", ""))
	c.expired("/api/v1/events?watch=true&resourceVersion=" + all.next().Object.ResourceVersion)
}

// The same events are in the group events.k8s.io, of all hosts, in its form.
func TestEventsInTheirOwnGroup(t *testing.T) {
	f := startFleet(t)
	events := kubernetes.NewForConfigOrDie(f.Host("host-01").Config(t, "vera", apitest.Viewers)).EventsV1().Events("default")
	list, err := events.List(t.Context(), metav1.ListOptions{})
	if err != nil || len(list.Items) != 6 { // of three hosts and a pod of each
		t.Fatalf("%v, %v", list, err)
	}
	for _, e := range list.Items {
		if e.Regarding.Name == "" || !strings.Contains(e.Note, e.Regarding.Name+" as ") || e.DeprecatedCount == 0 {
			t.Errorf("%+v", e)
		}
	}
	for _, selector := range []string{"regarding.name=web-2,reportingController!=x", "involvedObject.name=web-2"} {
		if of, err := events.List(t.Context(), metav1.ListOptions{FieldSelector: selector}); err != nil || len(of.Items) != 1 {
			t.Errorf("%s selects %v, %v", selector, of, err)
		}
	}
	one, err := events.Get(t.Context(), list.Items[0].Name, metav1.GetOptions{})
	if err != nil || one.Regarding.Name != list.Items[0].Regarding.Name {
		t.Errorf("%+v, %v", one, err)
	}
	watch, err := events.Watch(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Stop()
	if e, ok := (<-watch.ResultChan()).Object.(*eventsv1.Event); !ok || e.Note == "" {
		t.Errorf("%+v", e)
	}
	c := newClient(t, f.Host("host-01"), "vera", apitest.Viewers)
	a := c.do("GET", "/apis/events.k8s.io/v1/events?watch=1&timeoutSeconds=1&"+initial, "", "", "Accept", "application/json;as=Table;v=v1;g=meta.k8s.io")
	if a.code != 200 || !strings.Contains(a.body, `"BOOKMARK"`) {
		t.Errorf("a watch of tables with bookmarks: %d %s", a.code, a.body)
	}
}

// A client that gets a pod of another host watches it here from what it got.
func TestWatchFromAnotherHostsPod(t *testing.T) {
	f := startFleet(t)
	c := newClient(t, f.Host("host-01"), "vera", apitest.Viewers)
	known, _ := f.Host("host-01").Cache.Get(apitest.Pods, "default", "web-2")
	for _, accept := range []string{"application/json", "application/json;as=Table;v=v1;g=meta.k8s.io", "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"} {
		a := c.do("GET", "/api/v1/namespaces/default/pods/web-2", "", "", "Accept", accept)
		if a.code != 200 || strings.Count(a.body, `"resourceVersion":"`+known.GetResourceVersion()+`"`) != strings.Count(a.body, `"resourceVersion"`) {
			t.Errorf("as %s: %d %s, want only this host's version %s", accept, a.code, a.body, known.GetResourceVersion())
		}
	}
	again := eventOf("web-2", "Pod", "host-02", "uid-web-2")
	again.Name = "web-2.2"
	f.Host("host-02").Cache.Set(apitest.Events, again)
	// A first page would be all: the second one could not be had.
	a := c.do("GET", "/api/v1/events?fieldSelector=involvedObject.name%3Dweb-2,involvedObject.namespace%3Ddefault&limit=1", "", "")
	if a.code != 200 || strings.Count(a.body, "host-02 saw it") != 2 || strings.Contains(a.body, `"continue"`) || strings.Contains(a.body, `"resourceVersion":"562`) {
		t.Errorf("events: %d %s", a.code, a.body)
	}
}

func TestLogsFollowAnotherHost(t *testing.T) {
	f := startFleet(t)
	seen, ended := make(chan struct{}), make(chan error, 1)
	f.Host("host-02").Backend.OnLogs = func(ctx context.Context, _ *corev1.Pod, opts *corev1.PodLogOptions, w io.Writer) error {
		if !opts.Follow || opts.Container != "main" {
			t.Errorf("the options that arrive are %+v", opts)
		}
		fmt.Fprintln(w, "first")
		<-seen
		fmt.Fprintln(w, "second")
		<-ctx.Done()
		ended <- ctx.Err()
		return ctx.Err()
	}
	out, in := io.Pipe()
	k := f.Host("host-01").Kubectl(t, "vera", apitest.Viewers)
	go k.Stream(strings.NewReader(""), in, io.Discard, "logs", "-f", "web-2")
	lines := bufio.NewScanner(out)
	if !lines.Scan() || lines.Text() != "first" {
		t.Fatalf("the first line is %q", lines.Text())
	}
	close(seen)
	if !lines.Scan() || lines.Text() != "second" {
		t.Fatalf("the second line is %q", lines.Text())
	}
	// Ending the first host's server is as good as the client's going away: its requests end.
	f.Host("host-01").Stop(t)
	select {
	case <-ended:
	case <-time.After(20 * time.Second):
		t.Error("host-02 follows a log that nobody reads")
	}
}

func TestDeleteOnAnotherHost(t *testing.T) {
	f := startFleet(t)
	owner, door := f.Host("host-02"), f.Host("host-01")
	owner.Backend.OnWrite = func(w cache.Write) error {
		// The pod stops: for a while it is still there.
		if w.Object == nil && w.Name == "web-2" && !w.DryRun {
			obj, _ := owner.Cache.Get(w.Resource, w.Namespace, w.Name)
			pod := obj.DeepCopyObject().(*corev1.Pod)
			now := metav1.Now()
			pod.DeletionTimestamp, pod.DeletionGracePeriodSeconds = &now, w.GracePeriodSeconds
			owner.Cache.Set(apitest.Pods, pod)
			door.Cache.Delete(apitest.Pods, "default", "web-2") // what the other host is told in the end
			return errors.New("it is stopping")
		}
		return nil
	}
	k := door.Kubectl(t, "olga", apitest.Operators)
	if r := k.Try("", "delete", "pod", "web-2", "--dry-run=server"); r.Code != 0 || len(owner.Backend.Writes()) != 1 || !owner.Backend.Writes()[0].DryRun {
		t.Errorf("a dry run: exit %d %s, writes %+v", r.Code, r.Err, owner.Backend.Writes())
	}
	if r := k.Try("", "delete", "pod", "web-2"); !strings.Contains(r.Err, "it is stopping") {
		t.Errorf("the owner's error does not arrive: %s%s", r.Out, r.Err)
	}
	owner.Backend.OnWrite = nil
	door.Cache.Set(apitest.Pods, podOn("host-02", "web-2"))
	go func() { // the news of the end arrives
		eventually(t, "the pod was not deleted on its host", func() bool {
			_, there := owner.Cache.Get(apitest.Pods, "default", "web-2")
			return !there
		})
		door.Cache.Delete(apitest.Pods, "default", "web-2")
	}()
	wantAll(t, k.Run("", "delete", "pod", "web-2", "--grace-period=7"), `pod "web-2" deleted`)
	writes := owner.Backend.Writes()
	last := writes[len(writes)-1]
	if last.Author != "olga" || last.GracePeriodSeconds == nil || *last.GracePeriodSeconds != 7 {
		t.Errorf("host-02 wrote %+v", last)
	}
	if n := len(door.Backend.Writes()); n != 0 {
		t.Errorf("host-01 made %d writes of its own", n)
	}
}

// Preconditions hold wherever the pod is; versions are those of the host that the client talks to.
func TestDeleteElsewhereWithPreconditions(t *testing.T) {
	f := startFleet(t)
	c := newClient(t, f.Host("host-01"), "olga", apitest.Operators)
	known, _ := f.Host("host-01").Cache.Get(apitest.Pods, "default", "web-2")
	path := "/api/v1/namespaces/default/pods/web-2"
	options := func(what, value string) string {
		return fmt.Sprintf(`{"kind":"DeleteOptions","apiVersion":"v1","preconditions":{%q:%q}}`, what, value)
	}
	for _, body := range []string{options("uid", "another"), options("resourceVersion", "1")} {
		if a := c.do("DELETE", path, "application/json", body); a.code != 409 {
			t.Errorf("%s: %d %s", body, a.code, a.body)
		}
	}
	if a := c.do("DELETE", path, "application/json", options("resourceVersion", known.GetResourceVersion())); a.code != 200 || a.status.Details == nil || a.status.Details.UID != known.GetUID() {
		t.Errorf("with the right version: %d %s", a.code, a.body)
	}
	if a := c.do("DELETE", path, "application/json", ""); a.code != 404 || a.status.Reason != metav1.StatusReasonNotFound {
		t.Errorf("a pod that its host has ended: %d %s", a.code, a.body)
	}
}

func TestEvictionElsewhere(t *testing.T) {
	f := startFleet(t)
	c := newClient(t, f.Host("host-01"), "olga", apitest.Operators)
	body := `{"kind":"Eviction","apiVersion":"policy/v1","metadata":{"name":"web-2"},"deleteOptions":{"gracePeriodSeconds":3}}`
	if a := c.do("POST", "/api/v1/namespaces/default/pods/web-2/eviction", "application/json", body); a.code != 201 {
		t.Fatalf("%d %s", a.code, a.body)
	}
	if w := f.Host("host-02").Backend.Writes(); len(w) != 1 || w[0].Name != "web-2" || *w[0].GracePeriodSeconds != 3 {
		t.Errorf("host-02 wrote %+v", w)
	}
}

// A collection's pods are deleted each where it is, also when one host is down.
func TestDeleteCollectionOfPods(t *testing.T) {
	f := startFleet(t)
	f.Cut("host-03")
	c := newClient(t, f.Host("host-01"), "olga", apitest.Operators)
	a := c.do("DELETE", "/api/v1/namespaces/default/pods?labelSelector=app%3Dweb", "application/json", "")
	if a.code != 503 || !strings.Contains(a.status.Message, "pod web-3 is on host-03, which cannot be reached") {
		t.Errorf("%d %s", a.code, a.body)
	}
	for node, want := range map[string]int{"host-01": 1, "host-02": 1, "host-03": 0} {
		if n := len(f.Host(node).Backend.Writes()); n != want {
			t.Errorf("%s made %d writes, want %d", node, n, want)
		}
	}
}

func TestOwnerOutOfReach(t *testing.T) {
	f := startFleet(t)
	f.Cut("host-02")
	k := f.Host("host-01").Kubectl(t, "alice", apitest.Admins)
	const why = "pod web-2 is on host-02, which cannot be reached: "
	r := k.Try("", "get", "pod", "web-2", "-o", "yaml")
	if r.Code != 0 {
		t.Errorf("get: %s", r.Err)
	}
	wantAll(t, r.Out, "image: busybox:heard")
	wantAll(t, r.Err, "Warning: "+why+"the link is cut; showing the last status that host-01 received")
	r = k.Try("", "describe", "pod", "web-2")
	if r.Code != 0 {
		t.Errorf("describe: %s", r.Err)
	}
	wantAll(t, r.Out, "Status: ", "Running")
	wantAll(t, r.Err, "Warning: events from host-02 are not shown: host-02 cannot be reached")
	for args, before := range map[string]string{
		"logs web-2":       "Error from server (ServiceUnavailable): ",
		"delete pod web-2": "Error from server (ServiceUnavailable): ",
		"exec web-2 -- id": "error: unable to upgrade connection: ",
	} {
		if r := k.Try("", strings.Split(args, " ")...); r.Code == 0 || !strings.Contains(r.Err, before+why) {
			t.Errorf("%s: exit %d %s", args, r.Code, r.Err)
		}
	}
}

// A plain host forwards nothing, and says so itself; its own pods it serves like any other.
func TestAPlainHostsUsers(t *testing.T) {
	f := startFleet(t, func(o *api.Options) {
		o.Describe = func() fleetinfo.Info {
			return fleetinfo.Info{Doors: []fleetinfo.Door{{Name: "down"}, {Name: "host-01"}, {Name: "host-02"}, {Name: "host-04"}}}
		}
	})
	h := f.Host("host-03")
	h.Cache.Set(apitest.Nodes, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "down"}, Status: corev1.NodeStatus{
		Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: "NodeDown"}},
	}})
	k := h.Kubectl(t, "alice", apitest.Admins)
	const (
		doors     = ". Run this on a door: host-01, host-02 or host-04\n"
		noDoor    = "host-03 is a plain host and does not accept writes" + doors
		noForward = "host-03 is a plain host and cannot forward requests" + doors
	)
	for args, refusal := range map[string]string{
		"get pods": "", "get pod web-3": "", "get pod web-1": "", "logs web-3": "", "describe node host-01": "", "diff -f -": "",
		"logs web-1":                 noForward,
		"delete pod web-1":           noForward,
		"apply -f -":                 noDoor,
		"label node host-03 a=b":     noDoor,
		"delete node host-01":        noDoor,
		"create namespace more":      noDoor,
		"create secret generic more": noDoor,
		"create -f - --dry-run=none": noDoor,
	} {
		r := k.Try(settings, strings.Split(args, " ")...)
		if strings.HasPrefix(args, "diff") {
			if r.Code != 1 || !strings.Contains(r.Out, "level: info") {
				t.Errorf("%s: exit %d %s", args, r.Code, r.Err)
			}
			continue
		}
		if (r.Code != 0) != (refusal != "") || !strings.Contains(r.Err, refusal) {
			t.Errorf("%s: exit %d %s", args, r.Code, r.Err)
		}
	}
	if n := len(h.Backend.Writes()); n != 1 { // diff's dry run
		t.Errorf("%d writes were made", n)
	}
	wantAll(t, k.Run("", "delete", "pod", "web-3"), "deleted")
	// Neither may root, through the socket.
	c := &client{t: t, url: "http://picket", http: socketClient(t, h.Socket)}
	if a := c.do("POST", "/api/v1/namespaces/default/configmaps", "application/yaml", settings); a.code != 403 {
		t.Errorf("the socket of a plain host: %d %s", a.code, a.body)
	}
}

func TestDeleteNode(t *testing.T) {
	f := startFleet(t)
	h := f.Host("host-01")
	if r := h.Kubectl(t, "olga", apitest.Operators).Try("", "delete", "node", "host-02"); r.Code == 0 || !strings.Contains(r.Err, "the role admin is required") {
		t.Errorf("an operator deletes a node: exit %d %s", r.Code, r.Err)
	}
	c := newClient(t, h, "alice", apitest.Admins)
	if a := c.do("DELETE", "/api/v1/nodes/host-02", "application/json", `{"kind":"DeleteOptions","apiVersion":"v1","preconditions":{"uid":"another"}}`); a.code != 409 {
		t.Errorf("with the wrong uid: %d %s", a.code, a.body)
	}
	h.Backend.OnWrite = func(w cache.Write) error {
		if w.Object != nil || w.Resource != apitest.Nodes || w.Name != "host-02" || w.Author != "alice" {
			t.Errorf("the write is %+v", w)
		}
		return nil
	}
	var out, errOut bytes.Buffer
	if code := h.Kubectl(t, "alice", apitest.Admins).Stream(strings.NewReader(""), &out, &errOut, "delete", "node", "host-02", "--timeout=20s"); code != 0 || !strings.Contains(out.String(), `node "host-02" deleted`) {
		t.Errorf("exit %d %s%s", code, out.String(), errOut.String())
	}
	if _, there := h.Cache.Get(apitest.Nodes, "", "host-02"); there {
		t.Error("host-02 is still there")
	}
	// A host that is not shown may have left: the backend knows it, and the answer says what a deletion does to it.
	h.Backend.OnWrite = nil
	if a := c.do("DELETE", "/api/v1/nodes/host-02", "", ""); a.code != 404 {
		t.Errorf("a host that is not known: %d %s", a.code, a.body)
	}
	h.Backend.Gone = &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "host-02"}}
	r := h.Kubectl(t, "alice", apitest.Admins).Try("", "delete", "node", "host-02", "--timeout=20s")
	if r.Code != 0 || !strings.Contains(r.Out, `node "host-02" deleted`) || !strings.Contains(r.Err, "run: picket admit host-02") {
		t.Errorf("a host that left: exit %d %s%s", r.Code, r.Out, r.Err)
	}
}
