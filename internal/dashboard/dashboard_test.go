//go:build realhost

package dashboard_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// markup would change the page if it were taken for more than text.
const markup = `<img src=x onerror="document.title='broken'"><b>bold</b>`

// simulateShop serves three hosts in two zones, with the daemon sets web, which crashes on one host, and logs.
func simulateShop(t testing.TB) *simulated {
	s := simulate(t, 3, 2, []string{"logs", "web"}, func(o *api.Options) {
		o.Describe = func() fleetinfo.Info { return fleetinfo.Info{Name: "prod"} }
		o.NodeName, o.Fleet = "host-0002", alone{}
		o.Promoter = apitest.Promoter(func(types.NamespacedName, api.Promotion) (string, error) { return "wave 1 of 2 is over", nil })
	})
	s.change("web", crash, 1)
	s.Cache.Set(apitest.Pods, s.podOf("web", 0))
	s.Cache.Set(apitest.Pods, s.podOf("web", 1, func(pod *corev1.Pod) {
		pod.Status.ContainerStatuses[0] = corev1.ContainerStatus{
			Name: "web", Image: "web:1", RestartCount: 7,
			LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 3, Reason: "Error"}},
			State:                corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff", Message: "back-off of " + markup}},
		}
		pod.Status.Conditions = nil
	}))
	s.Backend.OnLogs = func(ctx context.Context, _ *corev1.Pod, opts *corev1.PodLogOptions, w io.Writer) error {
		fmt.Fprintln(w, "the first line "+markup)
		if opts.Follow {
			<-ctx.Done()
		}
		return nil
	}
	return s
}

// alone is the way from host-0002 to hosts that do not answer.
type alone struct{ api.Fleet }

func (alone) Transport(string) (http.RoundTripper, error) { return nil, errors.New("the cable is cut") }

// podOf is the pod of a daemon set on a host.
func (s *simulated) podOf(set string, host int, changes ...func(*corev1.Pod)) *corev1.Pod {
	told, ds := s.sets[set].told[host], s.sets[set].object
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: "default", Name: daemonset.PodName(set, told.PodUID), UID: told.PodUID, Labels: map[string]string{"app": set},
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "DaemonSet", Name: set, UID: ds.UID, Controller: new(bool)}},
	}}
	pod.Spec = ds.Spec.Template.Spec
	pod.Spec.NodeName = told.Node
	pod.Status = corev1.PodStatus{
		Phase: corev1.PodRunning, PodIP: "10.214.0.2", Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}},
		ContainerStatuses: []corev1.ContainerStatus{{Name: set, Image: set + ":1", Ready: true, ContainerID: "containerd://1", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}},
	}
	for _, change := range changes {
		change(pod)
	}
	return pod
}

func TestViews(t *testing.T) {
	s := simulateShop(t)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	crashing := daemonset.PodName("web", s.sets["web"].told[1].PodUID)

	b.reads("1 problem", "CrashLoopBackOff", "picket logs "+crashing+" --previous", lastLine, "zone a", "ann viewer")
	b.until(`document.querySelector('[aria-label="default/web on host-0002: failing"]').textContent === "✕"`)
	b.until(`document.querySelector(".home").textContent.includes("prod") && document.title.endsWith("· prod · picket")`)

	// The filter is part of the address.
	b.script(`const i = document.getElementById("search"); i.value = "zone=b"; i.dispatchEvent(new Event("input"))`)
	b.until(`location.hash === "#/?q=zone%3Db" && !document.body.innerText.includes("host-0001") && document.body.innerText.includes("host-0003")`)
	b.look("#/?q=logs&group=rack")
	b.until(`document.querySelectorAll(".matrix thead a").length === 1 && document.querySelector("th.group").textContent.startsWith("rack")`)

	b.look("#/host/host-0002")
	b.reads("picketd and containerd are running", crashing, "topology.kubernetes.io/zone=")
	b.look("#/daemonset/default/web")
	b.reads("Hosts in update order", "web:1", "3 of 3 pods are updated, 2 available")

	// A cell of the field leads to its pod.
	b.look("#/daemonset/default/web/on/host-0002")
	b.until("location.hash === " + quote("#/pod/default/"+crashing))
	b.reads("pod "+crashing+" is in CrashLoopBackOff", "the first line <img", "Containers")
	b.script(`document.querySelector("summary").click()`)
	b.reads("kind: Pod", "nodeName: host-0002")
	b.look("#/pod/default/nobody")
	b.reads(`pods "nobody" not found`)
	if title := b.script("document.title"); title == "broken" {
		t.Error("a user's text became a part of the page")
	}
}

// A question comes first. It says who may when the user may not.
func TestActions(t *testing.T) {
	s := simulateShop(t)
	answer := `document.getElementById("question").open && document.getElementById("question").innerText.includes(%s)`

	viewer := open(t, s.Config(t, "ann", "picket:viewers"))
	viewer.look("#/daemonset/default/web")
	viewer.press("Pause")
	viewer.until(fmt.Sprintf(answer, quote("Permission denied: the role operator is required, but the certificate grants viewer.")))
	viewer.until(`!document.querySelector("#question .go")`)
	if len(s.Backend.Writes()) > 0 {
		t.Errorf("a viewer has written %+v", s.Backend.Writes())
	}

	b := open(t, s.Config(t, "bob", "picket:operators"))
	crashing := daemonset.PodName("web", s.sets["web"].told[1].PodUID)
	s.update(t, "web", "topology.kubernetes.io/zone=a", 1)
	template := func() corev1.PodTemplateSpec {
		ds, _ := s.Cache.Get(apitest.DaemonSets, "default", "web")
		return ds.(*appsv1.DaemonSet).Spec.Template
	}
	paused := func() bool {
		ds, _ := s.Cache.Get(apitest.DaemonSets, "default", "web")
		return ds.GetAnnotations()[daemonset.AnnotationPaused] == "true"
	}
	cordoned := func() bool {
		node, _ := s.Cache.Get(apitest.Nodes, "", "host-0002")
		return node.(*corev1.Node).Spec.Unschedulable
	}
	for _, step := range []struct {
		view, button, says string
		done               func() bool
	}{
		{"#/daemonset/default/web", "Pause", "picket rollout pause ds/web", paused},
		{"#/daemonset/default/web", "Resume", "picket rollout resume ds/web", func() bool { return !paused() }},
		{"#/daemonset/default/web", "Undo", "picket rollout undo ds/web", func() bool { return template().Spec.Containers[0].Image == "web:1" }},
		{"#/daemonset/default/web", "Restart", "picket rollout restart ds/web", func() bool { return template().Annotations["kubectl.kubernetes.io/restartedAt"] != "" }},
		{"#/pod/default/" + crashing, "Delete", "picket delete pod " + crashing, func() bool { _, there := s.Cache.Get(apitest.Pods, "default", crashing); return !there }},
		{"#/host/host-0002", "Cordon", "picket cordon host-0002", cordoned},
		{"#/host/host-0002", "Uncordon", "picket uncordon host-0002", func() bool { return !cordoned() }},
	} {
		b.look(step.view)
		b.press(step.button)
		b.until(fmt.Sprintf(answer, quote(step.says)))
		if step.done() {
			t.Errorf("%s was done before the answer", step.button)
		}
		b.confirm()
		b.until(`!document.getElementById("question").open`)
		if !step.done() {
			t.Errorf("%s was not done", step.button)
		}
	}
}

func TestSession(t *testing.T) {
	s := simulateShop(t)
	base, link := serveAs(t, s.Config(t, "ann", "picket:viewers"))
	request := func(url string, change func(*http.Request)) *http.Request {
		r, err := http.NewRequest(http.MethodGet, url, nil)
		if err != nil {
			t.Fatal(err)
		}
		change(r)
		return r
	}
	_, token, _ := strings.Cut(link, "?")
	for _, tt := range []struct {
		name, path string
		change     func(*http.Request)
		want       int
	}{
		{"with the token", "/data/me?" + token, func(*http.Request) {}, http.StatusOK},
		{"without", "/data/me", func(*http.Request) {}, http.StatusUnauthorized},
		{"with another token", "/data/me?token=ABC", func(*http.Request) {}, http.StatusUnauthorized},
		{"the link", "/enter?" + token, func(*http.Request) {}, http.StatusOK},
		{"another link", "/enter?token=ABC", func(*http.Request) {}, http.StatusUnauthorized},
		{"a name that leads here", "/data/me?" + token, func(r *http.Request) { r.Host = "shop.example:80" }, http.StatusMisdirectedRequest},
		{"a page of another site", "/data/me?" + token, func(r *http.Request) { r.Header.Set("Origin", "http://127.0.0.1:1") }, http.StatusForbidden},
		{"a picture in another site's page", "/data/me?" + token, func(r *http.Request) { r.Header.Set("Sec-Fetch-Site", "cross-site") }, http.StatusForbidden},
		{"a name that is a path", "/data/host?name=..%2Fsecrets&" + token, func(*http.Request) {}, http.StatusBadRequest},
	} {
		code, body, header := get(t, request(base+tt.path, tt.change))
		if code != tt.want {
			t.Errorf("%s: %d %s, want %d", tt.name, code, body, tt.want)
		}
		if policy := header.Get("Content-Security-Policy"); code == http.StatusOK && (!strings.Contains(policy, "frame-ancestors 'none'") || strings.Contains(policy, "unsafe")) {
			t.Errorf("%s: the policy is %q", tt.name, policy)
		}
	}
}

// Any user of the machine can run a server on another port, and send a link to it.
func TestAnotherPortGetsNoLogin(t *testing.T) {
	s := simulateShop(t)
	base, link := serveAs(t, s.Config(t, "ann", "picket:viewers"))
	received := make(chan http.Header, 10)
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		received <- r.Header
		_, _ = io.WriteString(w, "another server")
	}))
	t.Cleanup(other.Close)

	if _, _, header := get(t, ask(t, link)); header.Get("Set-Cookie") != "" {
		t.Fatalf("the link sets a cookie, which every port gets: %s", header.Get("Set-Cookie"))
	}

	b := visit(t, link)
	b.until(`location.search === ""`)
	b.script(`location.href = "` + other.URL + `"`)
	b.reads("another server")
	b.until(`localStorage.length === 0 && document.cookie === ""`)

	header := <-received
	if sent := header.Get("Cookie") + header.Get("Referer"); sent != "" {
		t.Errorf("the other server has received %s", sent)
	}

	b.do(chromedp.Navigate(base + "/#/host/host-0002"))
	b.reads("picketd and containerd are running")
}

func TestAccessible(t *testing.T) {
	s := simulateShop(t)
	b := open(t, s.Config(t, "bob", "picket:operators"))
	crashing := daemonset.PodName("web", s.sets["web"].told[1].PodUID)
	for _, view := range []struct{ hash, reads string }{
		{"#/", "CrashLoopBackOff"}, {"#/host/host-0002", "Conditions"}, {"#/daemonset/default/web", "Revisions"}, {"#/pod/default/" + crashing, "the first line"},
	} {
		b.look(view.hash)
		b.reads(view.reads)
		b.accessible(view.hash)
	}
}
