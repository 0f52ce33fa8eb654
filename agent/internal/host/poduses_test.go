//go:build realhost || fullrace

package host

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/fleet"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
	"github.com/picketd/picket/runtime/runtimetest"
)

// In these manifests, NAME is unique to a case, so that no case gets an object or image through another one. The references in variables
// are optional: a container that starts too early lacks them.
const (
	usingContainer = `{name: NAME, image: "NAME:TAG", envFrom: [{secretRef: {name: NAME-all, optional: true}}, {configMapRef: {name: NAME-all, optional: true}}],
  env: [{name: A, valueFrom: {secretKeyRef: {name: NAME-key, key: secret, optional: true}}},
    {name: B, valueFrom: {configMapKeyRef: {name: NAME-key, key: config, optional: true}}}],
  volumeMounts: [{name: s, mountPath: /s}, {name: c, mountPath: /c}, {name: p, mountPath: /p}, {name: i, mountPath: /i}]}`
	usingFields = `serviceAccountName: NAME, runtimeClassName: NAME, imagePullSecrets: [{name: NAME-pull}],
  volumes: [{name: s, secret: {secretName: NAME-volume}}, {name: c, configMap: {name: NAME-volume}}, {name: i, image: {reference: "NAME-volume:TAG"}},
    {name: p, projected: {sources: [{secret: {name: NAME-projected}}, {configMap: {name: NAME-projected}}]}}]`
	usingPlace = `hostNetwork: true, nodeSelector: {kubernetes.io/hostname: HOST}, `
	usingSpec  = usingFields + `, containers: [` + usingContainer + `]`
	idleSpec   = usingFields + `, containers: [{name: idle, image: "busybox:1"}]`
)

func usingDaemonSet(annotations, spec string) string {
	return `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: NAME, annotations: {picket.io/restart-on-config: "true"}}, spec: {selector: {matchLabels: {app: NAME}},
  template: {metadata: {labels: {app: NAME}, annotations: {` + annotations + `}}, spec: {` + usingPlace + spec + `}}}}`
}

func usingJob(spec string) string {
	return `{apiVersion: batch/v1, kind: Job, metadata: {name: NAME, annotations: {picket.io/run-on: EveryHost}},
  spec: {template: {metadata: {labels: {app: NAME}}, spec: {restartPolicy: Never, ` + usingPlace + spec + `}}}}`
}

func usingPod(spec string) string {
	return `{apiVersion: v1, kind: Pod, metadata: {name: NAME, labels: {app: NAME}}, spec: {` + usingPlace + spec + `}}`
}

func TestEveryKindOfPodGetsWhatItUses(t *testing.T) {
	longtest.SkipIfShort(t)
	override := `picket.io/overrides: '[{nodes: kubernetes.io/hostname=HOST, spec: {` + usingSpec + `}}]'`
	byAccount := strings.Replace(usingSpec, "imagePullSecrets: [{name: NAME-pull}],", "", 1)
	for _, c := range []struct {
		name, manifest string
		debug          bool
	}{
		{"DaemonSet", usingDaemonSet("", usingSpec), false},
		{"override", usingDaemonSet(override, `containers: [{name: NAME, image: "busybox:TAG"}]`), false},
		{"init container", usingDaemonSet("", idleSpec+`, initContainers: [`+usingContainer+`]`), false},
		{"Job", usingJob(usingSpec), false},
		{"bare pod", usingPod(usingSpec), false},
		{"DaemonSet with the login of its account", usingDaemonSet("", byAccount), false},
		{"Job with the login of its account", usingJob(byAccount), false},
		{"bare pod with the login of its account", usingPod(byAccount), false},
		{"debug container of a DaemonSet", usingDaemonSet("", idleSpec), true},
		{"debug container of a Job", usingJob(idleSpec), true},
		{"debug container of a bare pod", usingPod(idleSpec), true},
	} {
		t.Run(c.name, func(t *testing.T) {
			agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
				plain, registry := f.Add("plain", false), &runtimetest.Tags{}
				for _, h := range f.Hosts {
					h.Fake.UseTags(registry)
					t.Cleanup(func() { f.Must(pod.RemoveTree(filepath.Join(h.Config.DataDir, "pods"))) })
				}
				f.Within(time.Minute, "all are ready", f.AllReady)
				for _, h := range []*agenttest.FleetHost{f.Hosts[1], plain} {
					for _, tag := range []string{"1", "latest"} { // with the pull policies IfNotPresent and Always
						u := usingCase{f: f, door: f.Hosts[0], host: h, name: h.Config.Node.Name + "-" + tag, tag: tag}
						u.provide(registry, strings.Contains(c.manifest, byAccount))
						u.start(c.manifest, c.debug)
						if lacks := u.lacks(); len(lacks) > 0 {
							t.Errorf("%s lacks %q; events: %q", u.name, lacks, h.EventsOf("Failed"))
						}
						if h != plain && plain.HasSecret(u.name+"-key") {
							t.Errorf("the plain host has a Secret of %s", u.name)
						}
					}
				}
			})
		})
	}
}

// usingCase runs usingContainer on a host, through a door.
type usingCase struct {
	f          *agenttest.Fleet
	door, host *agenttest.FleetHost
	name, tag  string
}

func (u usingCase) fill(text string) string {
	return strings.NewReplacer("NAME", u.name, "TAG", u.tag, "HOST", u.host.Config.Node.Name).Replace(text)
}

func (u usingCase) images() []string { return []string{u.fill("NAME:TAG"), u.fill("NAME-volume:TAG")} }

// provide creates the objects, and imports the images. The registry lacks their tags; for their digests it stands for the other hosts.
func (u usingCase) provide(registry *runtimetest.Tags, byAccount bool) {
	for _, use := range []string{"all", "key", "volume", "projected"} {
		u.door.Apply(u.fill(`{apiVersion: v1, kind: Secret, metadata: {name: NAME-` + use + `}, stringData: {secret: x}}`))
		u.door.Apply(u.fill(`{apiVersion: v1, kind: ConfigMap, metadata: {name: NAME-` + use + `}, data: {config: x}}`))
	}
	u.door.Apply(u.fill(`{apiVersion: v1, kind: Secret, metadata: {name: NAME-pull}, type: kubernetes.io/dockerconfigjson,
  stringData: {.dockerconfigjson: '{"auths": {"docker.io": {"username": "a", "password": "b"}}}'}}`))
	login := map[bool]string{true: "NAME-pull", false: "ignored"}[byAccount]
	u.door.Apply(u.fill(`{apiVersion: v1, kind: ServiceAccount, metadata: {name: NAME}, imagePullSecrets: [{name: ` + login + `}]}`))
	u.door.Apply(u.fill(`{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: NAME}, handler: NAME}`))
	for _, ref := range u.images() {
		registry.Remove(runtimetest.Digest(ref, ""))
		u.door.Imports(ref, "imported")
	}
}

func (u usingCase) start(manifest string, debug bool) {
	const startTime = 5 * time.Second // less than the back-off after a failure
	f, client := u.f, podClient(u.f, u.door)
	if strings.Contains(manifest, "kind: Pod,") {
		var p corev1.Pod
		f.Must(yaml.UnmarshalStrict([]byte(u.fill(manifest)), &p))
		mustCreatePod(f, client, &p)
	} else {
		u.door.After(time.Second) // only the requests for pods wait for replication
		u.door.Apply(u.fill(manifest))
	}
	if u.door.After(startTime); !debug {
		return
	}
	list, err := client.List(f.T.Context(), metav1.ListOptions{LabelSelector: "app=" + u.name})
	if err != nil || len(list.Items) != 1 {
		f.T.Fatal(list, err)
	}
	patch, err := yaml.YAMLToJSON([]byte(u.fill(`{spec: {ephemeralContainers: [` + usingContainer + `]}}`)))
	f.Must(err)
	_, err = client.Patch(f.T.Context(), list.Items[0].Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "ephemeralcontainers")
	f.Must(err)
	u.door.After(startTime)
}

// lacks returns what the container has not got.
func (u usingCase) lacks() (list []string) {
	expect := func(what string, ok bool) {
		if !ok {
			list = append(list, what)
		}
	}
	grants := fleet.Grants{Cache: u.door.Loop.Cache, Fleet: u.door.Loop.Fleet}
	for _, ref := range u.images() {
		expect("access to "+ref, grants.MayPull(u.host.Config.Node.Name, []string{runtime.ImageRepository(ref)}))
		expect("the import and login of "+ref, slices.ContainsFunc(u.host.Fake.Asked(), func(r runtime.ImageRequest) bool {
			return r.Digest == runtimetest.Digest(ref, "imported") && len(r.Credentials) == 1
		}))
	}
	expect("its Secret", u.host.HasSecret(u.name+"-key"))
	var config runtime.ContainerConfig
	for _, c := range u.host.Running() {
		if found := u.host.Fake.Config(c.ID); found.Name == u.name {
			config = found
		}
	}
	if config.ID == "" {
		return append(list, "a running container")
	}
	expect("its RuntimeClass", config.RuntimeHandler == u.name)
	for _, variable := range []string{"secret=x", "config=x", "A=x", "B=x"} {
		expect(variable, slices.Contains(config.Env, variable))
	}
	for _, file := range []string{"/s/secret", "/c/config", "/p/secret", "/p/config"} {
		expect(file, slices.ContainsFunc(config.Mounts, func(m runtime.Mount) bool {
			content, _ := os.ReadFile(filepath.Join(m.Source, filepath.Base(file)))
			return m.Destination == filepath.Dir(file) && string(content) == "x"
		}))
	}
	return list
}
