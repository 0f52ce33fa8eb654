package api_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/agent/internal/cache"
)

// startsWhatIsMade has a host run the pods and ephemeral containers that are made on it, and the other ones hear of it.
func startsWhatIsMade(t *testing.T, f *apitest.Fleet, node string) {
	owner := f.Host(node)
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	owner.Backend.OnWrite = func(w cache.Write) error {
		if w.Object == nil || w.DryRun {
			return nil
		}
		go func() {
			var made cache.Object
			eventually(t, "what was made is not there", func() (ok bool) {
				made, ok = owner.Cache.Get(w.Resource, w.Namespace, w.Name)
				return ok && (w.Create || made.GetResourceVersion() != w.ResourceVersion)
			})
			for _, h := range []*apitest.Host{owner, f.Host("host-01")} {
				p := made.DeepCopyObject().(*corev1.Pod)
				p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: p.Spec.Containers[0].Name, State: running}}
				for _, c := range p.Spec.EphemeralContainers {
					p.Status.EphemeralContainerStatuses = append(p.Status.EphemeralContainerStatuses, corev1.ContainerStatus{Name: c.Name, State: running})
				}
				h.Cache.Set(w.Resource, p)
			}
		}()
		return nil
	}
	owner.Backend.OnAttach = func(_ context.Context, pod *corev1.Pod, container string, s api.Streams) error {
		typed, err := io.ReadAll(s.Stdin)
		fmt.Fprintf(s.Stdout, "%s of %s hears %s", container, pod.Name, typed)
		return err
	}
}

// kubectl debug works on another host's pod, and on the host itself.
func TestDebugOnAnotherHost(t *testing.T) {
	f := startFleet(t)
	startsWhatIsMade(t, f, "host-02")
	k := f.Host("host-01").Kubectl(t, "alice", apitest.Admins)
	for args, want := range map[string]string{
		"debug web-2 -i -q --image=busybox -c look --target=main": "look of web-2 hears ls",
		"debug node/host-02 -i -q --image=busybox":                "debugger of node-debugger-host-02-",
	} {
		var out, errOut bytes.Buffer
		if code := k.Stream(strings.NewReader("ls"), &out, &errOut, strings.Split(args, " ")...); code != 0 || !strings.Contains(out.String(), want) {
			t.Errorf("kubectl %s: exit %d, %q\n%s", args, code, out.String(), errOut.String())
		}
		if !strings.Contains(errOut.String(), "Warning: spec.") || !strings.Contains(errOut.String(), "stdin works only with tty") {
			t.Errorf("kubectl %s: no word of what is not honoured: %s", args, errOut.String())
		}
	}
}

// What cannot be looked into, or not so, is refused, and says why.
func TestDebugRefused(t *testing.T) {
	f := startFleet(t)
	c := newClient(t, f.Host("host-01"), "alice", apitest.Admins)
	pod := func(spec string) string {
		return `{"metadata":{"name":"look"},"spec":{"containers":[{"name":"look","image":"busybox"}]` + spec + `}}`
	}
	added := func(container string) string { return `{"spec":{"ephemeralContainers":[` + container + `]}}` }
	join := "/api/v1/namespaces/default/pods/web-1/ephemeralcontainers"
	for _, tt := range []struct{ method, path, body, want string }{
		{"POST", inDefault + "/pods", pod(`,"nodeName":"host-99"`), `spec.nodeName: Not found: \"host-99\"`},
		{"POST", inDefault + "/pods", pod(`,"nodeName":"host-01","activeDeadlineSeconds":0`), "spec.activeDeadlineSeconds: Invalid value: 0: must be between 1 and"},
		{"POST", inDefault + "/pods", pod(`,"nodeName":"host-01","restartPolicy":"Sometimes"`), "spec.restartPolicy: Unsupported value"},
		{"PATCH", join, added(`{"name":"look"}`), "spec.ephemeralContainers[0].image: Required value"},
		{"PATCH", join, added(`{"name":"main","image":"busybox"}`), "spec.ephemeralContainers[0].name: Duplicate value"},
		{"PATCH", join, added(`{"name":"look","image":"busybox","targetContainerName":"no"}`), "spec.ephemeralContainers[0].targetContainerName: Not found"},
		{"PATCH", join, added(`{"name":"look","image":"busybox","ports":[{"containerPort":80}]}`), "ports: Forbidden: cannot be set for an Ephemeral Container"},
		{"PATCH", join, `{"spec":{"hostNetwork":true}}`, "pod updates may not change fields other than"},
		{"PATCH", strings.Replace(join, "web-1", "web-2", 1), added(`{"name":"look"}`), "spec.ephemeralContainers[0].image: Required value"},
	} {
		media := "application/json"
		if tt.method == "PATCH" {
			media = strategic
		}
		if a := c.do(tt.method, tt.path, media, tt.body); a.code != 422 || !strings.Contains(a.body, tt.want) {
			t.Errorf("%s %s %s: %d %s\nwant %s", tt.method, tt.path, tt.body, a.code, a.body, tt.want)
		}
	}
	if a := c.do("PATCH", join, strategic, added(`{"name":"look","image":"busybox"}`)); a.code != 200 {
		t.Fatalf("%d %s", a.code, a.body)
	}
	if a := c.do("PATCH", join, strategic, added(`{"name":"look","image":"another"}`)); a.code != 422 || !strings.Contains(a.body, "may not be changed or removed") {
		t.Errorf("a second image: %d %s", a.code, a.body)
	}
}

// kubectl label, annotate, apply and replace do with a pod what they do with all objects, through any host; the rest of it stays as it is.
func TestPodsCanBeLabelled(t *testing.T) {
	f := startFleet(t)
	startsWhatIsMade(t, f, "host-02")
	k, olga := f.Host("host-01").Kubectl(t, "alice", apitest.Admins), f.Host("host-01").Kubectl(t, "olga", apitest.Operators)
	for _, pod := range []string{"web-1", "web-2"} {
		wantAll(t, olga.Run("", "label", "pod", pod, "team=a"), "labeled")
		wantAll(t, olga.Run("", "annotate", "pod", pod, "note=b"), "annotated")
		wantAll(t, k.Run("", "get", "pods", "-l", "team=a", "-o", "name"), "pod/"+pod)
		read := k.Run("", "get", "pod", pod, "-o", "yaml")
		wantAll(t, read, "team: a", "note: b")
		wantAll(t, k.Run(strings.Replace(read, "team: a", "team: c", 1), "replace", "-f", "-"), "replaced") // with the resourceVersion that was read
		if r := k.Try(strings.Replace(read, "team: a", "team: d", 1), "replace", "-f", "-"); r.Code == 0 || !strings.Contains(r.Err, "the object has been modified") {
			t.Errorf("%s is replaced by what was read before the last change: %s%s", pod, r.Out, r.Err)
		}
		applied := fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: %s, labels: {team: e}}}", pod)
		wantAll(t, k.Run(applied, "apply", "--server-side", "--force-conflicts", "-f", "-"), "serverside-applied")
		wantAll(t, k.Run("", "get", "pod", pod, "--show-labels"), "team=e")
		for args, want := range map[string]string{
			`{"spec":{"containers":[{"name":"main","image":"other"}]}}`:                   "pod updates may not change fields other than",
			`{"spec":{"activeDeadlineSeconds":5}}`:                                        "`spec.activeDeadlineSeconds` of a pod without a DaemonSet",
			`{"metadata":{"finalizers":["a/b"]}}`:                                         "pod updates may not change fields other than",
			`{"spec":{"ephemeralContainers":[{"name":"look","image":"busybox"}]}}`:        "spec.ephemeralContainers: Forbidden",
			`{"metadata":{"annotations":{"` + appArmor + `main":"unconfined"}}}`:          "may not add, remove or update AppArmor annotations",
			`{"metadata":{"annotations":{"picket.io/devices":"/dev/sda"}}}`:               "cannot be changed on a pod",
			`{"metadata":{"annotations":{"picket.io/devices":""}}}`:                       "cannot be changed on a pod",
			`{"metadata":{"annotations":{"picket.io/cgroup-namespace":"Host"}}}`:          "cannot be changed on a pod",
			`{"metadata":{"labels":{"a":"not a label!"}}}`:                                "metadata.labels: Invalid value",
			`{"metadata":{"resourceVersion":"281474976710657","labels":{"team":"late"}}}`: "the object has been modified",
		} {
			if r := k.Try("", "patch", "pod", pod, "-p", args); r.Code == 0 || !strings.Contains(r.Err, want) {
				t.Errorf("%s: %s: exit %d %s%s", pod, args, r.Code, r.Out, r.Err)
			}
		}
		if r := olga.Try("", "patch", "pod", pod, "-p", `{"spec":{"ephemeralContainers":[{"name":"look","image":"busybox"}]}}`); r.Code == 0 {
			t.Errorf("an operator looks into %s", pod)
		}
	}
}

const appArmor = "container.apparmor.security.beta.kubernetes.io/"
