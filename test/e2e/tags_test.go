//go:build realhost

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// pushVersion lets a tag of the fleet's registry name an image that differs from all others, and returns its digest.
func (f *realFleet) pushVersion(tag, version string) string {
	f.T.Helper()
	image, err := runtimetest.Image{Files: map[string]runtimetest.File{"/version": {Content: []byte(tag + version)}}}.Build()
	f.Must(err)
	f.Must(f.Registry.Push(tag, image))
	digest, err := image.Digest()
	f.Must(err)
	return digest.String()
}

// imageIDs returns the different images that the pods of a fleet run, and how many of the pods are ready. Only a pod's own host knows its image.
func (f *realFleet) imageIDs() (ids []string, ready int) {
	for _, h := range f.Hosts {
		out, err := f.Try(h, "", "get", "pods", "--field-selector=spec.nodeName="+h.Name, "-o",
			`jsonpath={range .items[*]}{.status.containerStatuses[0].ready}={.status.containerStatuses[0].imageID}{"\n"}{end}`)
		for line := range strings.FieldsSeq(out) {
			if id, ok := strings.CutPrefix(line, "true="); ok && err == nil {
				ids, ready = append(ids, id), ready+1
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), ready
}

// A tag moves while three hosts start, while they update, and before one of them is made anew. All run the same image at all times, the registry
// is asked once for each revision, and what users store does not change by it.
func TestRealATagMoves(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 3, 0, lab.Options{})
	one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	const ds = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      hostNetwork: true
      containers: [{name: c, image: "moving:latest", command: [sleep, "1000000"]}]
`
	runs := func(digest string) {
		t.Helper()
		defer func() {
			if t.Failed() {
				t.Log(f.Run(two, "", "describe", "pods"), f.Run(two, "", "why", "ds/web"))
			}
		}()
		f.Until("all run "+digest, func() bool {
			ids, ready := f.imageIDs()
			return ready == 3 && slices.Equal(ids, []string{"docker.io/library/moving@" + digest})
		})
	}
	first := f.pushVersion("moving:latest", "1")
	f.Run(one, ds, "apply", "-f", "-")
	f.Until("it is known what the tag means", func() bool {
		return strings.Contains(f.Run(two, "", "why", "ds/web"), "Image moving:latest: "+first+"\n")
	})
	second := f.pushVersion("moving:latest", "2")
	runs(first)
	if out := f.Run(three, ds, "diff", "-f", "-"); out != "" {
		t.Errorf("diff says %s", out)
	}
	if out := f.Run(three, ds, "apply", "-f", "-"); out != "daemonset.apps/web unchanged\n" {
		t.Error(out)
	}
	f.Run(two, "", "delete", "pod", strings.Split(f.pods(two)[0], "/")[1])
	runs(first)

	f.Run(two, "", "rollout", "restart", "ds/web")
	f.Until("one host has it", func() bool {
		ids, _ := f.imageIDs()
		return slices.Contains(ids, "docker.io/library/moving@"+second)
	})
	f.pushVersion("moving:latest", "3")
	runs(second)
	f.Run(three, "", "rollout", "undo", "ds/web")
	runs(first)
	if out := f.Run(one, "", "get", "ds", "web", "-o", `jsonpath={.status.conditions[?(@.type=="ImagesResolved")].message}`); out != fmt.Sprintf("moving:latest is %s", first) {
		t.Error(out)
	}
}

// Images come to a fleet that has no registry: from an archive, and ahead of the change that needs them.
func TestRealImageCommands(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 3, 1, lab.Options{NoDoor: func(i int) bool { return i == 3 }})
	one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	digest := f.pushVersion("tool:1", "1")
	if out := f.Run(one, "", "image", "pull", "tool:1", "--hosts=kubernetes.io/hostname!="+two.Name); strings.Count(out, " pulled "+digest+"\n") != 2 || strings.Contains(out, two.Name) {
		t.Error(out)
	}
	if out := f.Run(three, "", "image", "pull", "tool:1"); strings.Count(out, " already has the image\n") != 2 || !strings.Contains(out, two.Name+" pulled "+digest) {
		t.Error(out)
	}
	if out, err := f.Try(one, "", "image", "pull", "absent:1"); err == nil || !strings.Contains(err.Error(), "absent:1") {
		t.Error(out, err)
	}

	archive := filepath.Join(t.TempDir(), "sent.tar")
	image, err := runtimetest.Image{}.Build()
	f.Must(err)
	f.Must(runtimetest.WriteArchive(archive, "sent:1", image))
	f.Run(one, `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}},
  spec: {nodeSelector: {kubernetes.io/hostname: `+two.Name+`}, terminationGracePeriodSeconds: 0, containers: [{name: c, image: "sent:1", command: [sleep, "1000000"]}]}}}}`, "apply", "-f", "-")
	f.Until("it is lacking", func() bool { return strings.Contains(f.Run(three, "", "image", "list"), "1 ("+two.Name+")") })
	if out := f.Run(two, "", "image", "import", archive); !strings.Contains(out, "docker.io/library/sent:1 is on "+two.Name+" as sha256:") || !strings.HasSuffix(out, "; it is used by default/web\n") {
		t.Error(out)
	}
	f.Run(three, "", "rollout", "status", "ds/web", "--timeout=30s")
	t.Log(f.Run(three, "", "image", "list"))

	// The other hosts get it from that one.
	f.Run(one, "", "patch", "ds/web", "--type=json", "-p", `[{"op": "remove", "path": "/spec/template/spec/nodeSelector"}]`)
	f.Run(three, "", "rollout", "status", "ds/web", "--timeout=60s")
	if out := f.Run(three, "", "image", "list"); !strings.Contains(out, "3 (host-01, host-02, host-03)") {
		t.Error(out)
	}
	received := regexp.MustCompile(`FROM HOSTS +FROM REGISTRIES\n(?s:.*)sent:1 .* [0-9.]*[1-9] MB +0\.0 MB\n`)
	if out := f.Run(three, "", "image", "list", "-o", "wide"); !received.MatchString(out) {
		t.Errorf("not all of it is from other hosts: %s", out)
	}
	const perHost = `{range .items[?(@.reference=="sent:1")].received[*]}{.host} {.fromRegistries}{"\n"}{end}`
	if out := f.Run(three, "", "image", "list", "-o", "jsonpath="+perHost); out != one.Name+" 0\n"+three.Name+" 0\n" {
		t.Errorf("the hosts that got it from another one: %s", out)
	}
	if n := f.metric(one, "picket_image_source_bytes"); n == 0 {
		t.Error("no metric says where images are from")
	}
	f.expectImportsOnPlainHost(one, f.Hosts[3])
}

// expectImportsOnPlainHost starts a plain host, and runs each kind of command there with an image that only the door has.
func (f *realFleet) expectImportsOnPlainHost(door, plain *lab.Host) {
	f.Must(plain.Start(f.T.Context()))
	f.Until("web runs on the plain host", func() bool {
		return f.Run(door, "", "get", "ds/web", "-o", "jsonpath={.status.numberReady}") == "4"
	})
	dir := f.T.TempDir()
	imported := func(ref string) (flag string) {
		image, err := runtimetest.Image{Files: map[string]runtimetest.File{"/version": {Content: []byte(ref)}}}.Build()
		f.Must(err)
		archive := filepath.Join(dir, ref+".tar")
		f.Must(runtimetest.WriteArchive(archive, ref, image))
		f.Run(door, "", "image", "import", archive)
		return "--image=" + ref
	}
	expectLog := func(pod, container, want string) {
		f.Until(container+" prints "+want, func() bool {
			out, _ := f.Try(door, "", "logs", pod, "-c", container)
			return strings.Contains(out, want)
		})
	}
	if out := f.Run(door, "", "each", plain.Name, "--timeout=1m", imported("job:latest"), "--", "cat", "/version"); !strings.Contains(out, "job:latest") {
		f.T.Error(out)
	}
	f.Run(door, "", "run", "bare", imported("bare:1"), "--restart=Never", `--overrides={"spec": {"nodeName": "`+plain.Name+`"}}`, "--command", "--", "cat", "/version")
	expectLog("bare", "bare", "bare:1")

	custom := filepath.Join(dir, "custom.json")
	f.Must(os.WriteFile(custom, []byte(`{"envFrom": [{"secretRef": {"name": "login"}}]}`), 0o600))
	f.Run(door, "", "create", "secret", "generic", "login", "--from-literal=PASSWORD=sesame")
	web := f.Run(door, "", "get", "pods", "-l", "app=web", "--field-selector=spec.nodeName="+plain.Name, "-o", "jsonpath={.items[0].metadata.name}")
	f.Run(door, "", "debug", web, "-c", "look", imported("debug:latest"), "--custom="+custom, "--", "sh", "-c", "echo $(cat /version) $PASSWORD")
	expectLog(web, "look", "debug:latest sesame")
}
