package main

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/sys/agentlog"
)

// diagnosedFleet has the door host-01 and three plain hosts: host-02 and host-03 work, and host-04 is down.
type diagnosedFleet struct {
	*apitest.Fleet
	t    *testing.T
	door *apitest.Host
	logs map[string]*agentlog.Log
}

func startDiagnosedFleet(t *testing.T) diagnosedFleet {
	f := diagnosedFleet{t: t, logs: map[string]*agentlog.Log{}}
	hosts := []pki.Host{{Node: "host-01", Door: true}, {Node: "host-02"}, {Node: "host-03"}, {Node: "host-04"}}
	f.Fleet = apitest.StartFleet(t, hosts, func(o *api.Options) {
		log := agentlog.Open(t.TempDir())
		t.Cleanup(log.Close)
		fmt.Fprintf(log, "first of %s\n", o.NodeName)
		f.logs[o.NodeName] = log
		o.Diagnostics = &api.Diagnostics{Log: log, Config: func() any { return map[string]string{"join": "https://u:planted-config@seeds"} }}
	})
	f.door = f.Host("host-01")
	for _, h := range hosts {
		for _, other := range hosts {
			f.Host(h.Node).Cache.Set(apitest.Nodes, diagnosedNode(other, other.Node != "host-04"))
		}
	}
	return f
}

func diagnosedNode(h pki.Host, isUp bool) *corev1.Node {
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
	if !isUp {
		ready.Status, ready.Reason = corev1.ConditionUnknown, "NodeStatusUnknown"
	}
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: h.Node, Labels: map[string]string{"name": h.Node}, Annotations: map[string]string{pki.AnnotationDoor: fmt.Sprint(h.Door)}},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready}},
	}
}

func (f diagnosedFleet) picket(args string) (output string, code int) {
	cmd := process(f.t, f.door, strings.Fields(args)...)
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

func TestNodeLogs(t *testing.T) {
	f := startDiagnosedFleet(t)
	fmt.Fprintln(f.logs["host-02"], "second")
	operator := f.door.Kubeconfig(t, "olga", apitest.Operators)
	for _, c := range []struct {
		args, want string
		code       int
	}{
		{"logs node/host-01", "first of host-01\n", 0},
		{"logs nodes/host-02 --since=1h -n other", "first of host-02\nsecond\n", 0},
		{"logs no/host-02 --tail=1 --timestamps", "Z second\n", 0},
		{"logs node/host-02 -p", "no lines of a previous run", 1},
		{"logs node/host-02 -c web", "--container applies only to the logs of containers", 1},
		{"logs node/host-04", "log in to host-04 and run journalctl", 1},
		{"logs node/host-05", `nodes "host-05" not found`, 1},
		{"logs node/host-01 --socket=" + f.Host("host-02").Socket, "You can also run it on host-01", 1},
		{"logs node/host-02 --kubeconfig=" + operator, "the role admin is required", 1},
		{"__complete logs no", "node/\n", 0},
		{"__complete logs node/host-0", "node/host-02\n", 0},
	} {
		if out, code := f.picket(c.args); code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("picket %s: exit code %d, %s", c.args, code, out)
		}
	}

	follow := process(t, f.door, "logs", "-f", "--tail=1", "node/host-02")
	var errOut bytes.Buffer
	follow.Stderr = &errOut
	out, _ := follow.StdoutPipe()
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	if !lines.Scan() || lines.Text() != "second" {
		t.Errorf("the first line is %q", lines.Text())
	}
	fmt.Fprintln(f.logs["host-02"], "third")
	if !lines.Scan() || lines.Text() != "third" {
		t.Errorf("the next line is %q", lines.Text())
	}
	f.Host("host-02").Stop(t)
	if err := follow.Wait(); err == nil || !strings.Contains(errOut.String(), "the log of host-02 was interrupted") {
		t.Errorf("after the agent has stopped: %v, %s", err, &errOut)
	}
}

// bundle runs support-bundle, and returns the decompressed files of the archive.
func (f diagnosedFleet) bundle(flags string) (files map[string]string, output string, code int) {
	f.t.Helper()
	path := filepath.Join(f.t.TempDir(), "bundle.tar.gz")
	output, code = f.picket("support-bundle " + path + " " + flags)
	content, err := os.ReadFile(path)
	if err != nil {
		f.t.Fatalf("%v: %s", err, output)
	}
	unzip := func(content []byte) []byte {
		r, err := gzip.NewReader(bytes.NewReader(content))
		if err == nil {
			content, err = io.ReadAll(r)
		}
		if err != nil {
			f.t.Fatal(err)
		}
		return content
	}
	files = map[string]string{}
	archive := tar.NewReader(bytes.NewReader(unzip(content)))
	for header, err := archive.Next(); err == nil; header, err = archive.Next() {
		content, _ := io.ReadAll(archive)
		if strings.HasSuffix(header.Name, ".pprof") {
			content = unzip(content)
		}
		_, name, _ := strings.Cut(header.Name, "/")
		files[name] = string(content)
	}
	return files, output, code
}

// plantCredentials puts values that begin with "planted" wherever credentials appear in a fleet.
func (f diagnosedFleet) plantCredentials() {
	meta := func(name string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Namespace: "default", Name: name, Annotations: map[string]string{
			corev1.LastAppliedConfigAnnotation: `{"value":"planted-applied"}`, "example.com/login": "planted-annotation",
			"prometheus.io/path": "/metrics?k=planted", "picket.io/reboot-before": "drain planted",
		}}
	}
	const quoted = "cannot log in with planted-value, planted-registry, planted-map, planted-env, planted-short, /up?k=planted-query or planted-argument"
	f.door.Cache.Set(apitest.Secrets, &corev1.Secret{ObjectMeta: meta("login"), Data: map[string][]byte{
		"value": []byte("planted-value"), "word": []byte("password"), ".dockerconfigjson": []byte(`{"auths":{"r":{"password":"planted-registry"}}}`),
	}})
	f.door.Cache.Set(apitest.ConfigMaps, &corev1.ConfigMap{ObjectMeta: meta("settings"), Data: map[string]string{"a": "planted-setting", "b": "token: planted-map"}})
	pod := runningPod("web-x2z4k", "host-02")
	pod.ObjectMeta = meta(pod.Name)
	c := &pod.Spec.Containers[0]
	c.Env = []corev1.EnvVar{{Name: "DB_PASSWORD", Value: "planted-env"}, {Name: "HARMLESS", Value: "planted-harmless"}}
	c.Args = []string{"--password", "planted-argument", "--api-key=planted-flag", "--db=postgres://app:planted-url@db", "--port=80"}
	c.Args = append(c.Args, "-p", "planted-short", "-aplanted", "planted-positional", "-config.file=planted", "--level", "planted")
	c.Command = []string{"/bin/agent", "planted-word"}
	c.ReadinessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"sh", "-c", "login planted"}}}}
	c.StartupProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Path: "/up?k=planted-query"}}}
	c.LivenessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{HTTPHeaders: []corev1.HTTPHeader{{Name: "X", Value: "planted-header"}}}}}
	pod.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{Message: quoted}
	f.door.Cache.Set(apitest.Pods, pod)
	f.door.Cache.Set(apitest.DaemonSets, &appsv1.DaemonSet{ObjectMeta: meta("web"), Spec: appsv1.DaemonSetSpec{Template: corev1.PodTemplateSpec{ObjectMeta: meta(""), Spec: pod.Spec}}})
	once := &batchv1.Job{ObjectMeta: meta("once"), Spec: batchv1.JobSpec{Template: corev1.PodTemplateSpec{ObjectMeta: meta(""), Spec: *pod.Spec.DeepCopy()}}}
	once.Spec.Template.Spec.Containers[0].Command = []string{"migrate", "--token", "planted-job"}
	once.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: corev1.ConditionTrue, Message: "cannot use planted-job"}}
	f.door.Cache.Set(batchv1.Resource("jobs"), once)
	f.Host("host-02").Cache.Set(corev1.Resource("events"), &corev1.Event{ObjectMeta: meta("failed"), Message: quoted})
	for _, line := range []string{
		quoted, "password=planted-line", "token picket1_plantedtoken", base64.StdEncoding.EncodeToString([]byte("planted-value")),
		`msg=audit command="mysql -p 'planted \"job\"'"`, `{"msg":"audit","command":"mysql -p planted"}`,
		"-----BEGIN PRIVATE KEY-----", "plantedkey", "-----END PRIVATE KEY-----",
	} {
		fmt.Fprintln(f.logs["host-02"], line)
	}
}

func TestSupportBundle(t *testing.T) {
	f := startDiagnosedFleet(t)
	f.plantCredentials()
	files, output, code := f.bundle("--hosts=host-03,host-09 -l name=host-02 --cpu-profile=0")
	for name, want := range map[string]string{
		"status.txt": "host-04", "status.json": `"notHeard": 1`, "versions.txt": "host-03", "nodes.json": pki.AnnotationDoor, "daemonsets.json": "/bin/agent",
		"jobs.json": "migrate", "pods.json": "DB_PASSWORD", "events.json": "cannot log in", "hosts/host-01/picketd.log": "first of host-01", "hosts/host-02/picketd.log": "cannot log in",
		"hosts/host-02/picketd.yaml": "@seeds", "hosts/host-02/goroutines.txt": "agentlog", "hosts/host-02/heap.pprof": "inuse_space",
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s lacks %q: %.2000q", name, want, files[name])
		}
	}
	for _, want := range []string{"hosts/host-04/: host-04 is unreachable", "host-09: the fleet has no such host", "events from host-04"} {
		if !strings.Contains(files["README.txt"], want) || !strings.Contains(output, want) || code != cli.ExitIncomplete {
			t.Errorf("%q is not reported; exit code %d, %s", want, code, output)
		}
	}
	for _, flag := range []string{`"--port=[REDACTED]"`, `"-p"`, `"-a[REDACTED]"`, `"-config.file=[REDACTED]"`, `"--level"`, `"sh"`} {
		if !strings.Contains(files["pods.json"], flag) {
			t.Errorf("pods.json lacks %s", flag)
		}
	}
	files["the terminal"] = output
	for name, content := range files {
		for _, secret := range []string{"planted", "cGxhbnRlZC"} {
			if _, after, found := strings.Cut(content, secret); found {
				t.Errorf("%s has %s%.20s", name, secret, after)
			}
		}
	}
	if out, code := f.picket("support-bundle " + f.door.Socket); code != 1 || !strings.Contains(out, "choose another file") {
		t.Errorf("an existing file: exit code %d, %s", code, out)
	}
	_, output, _ = f.bundle("--kubeconfig=" + f.door.Kubeconfig(t, "vera", apitest.Viewers))
	if !strings.Contains(output, "the role admin is required") || !strings.Contains(output, "only an admin can read Secrets") {
		t.Errorf("a viewer reads: %s", output)
	}
}

// The hosts that are down do not crowd out the door, or the only host with another problem.
func TestSupportBundleOfALargeFleet(t *testing.T) {
	f := startDiagnosedFleet(t)
	f.plantCredentials()
	for i := range 1200 {
		f.door.Cache.Set(apitest.Nodes, diagnosedNode(pki.Host{Node: fmt.Sprintf("down-%04d", i)}, false))
	}
	pressed := diagnosedNode(pki.Host{Node: "host-02"}, true)
	pressed.Status.Conditions = append(pressed.Status.Conditions, corev1.NodeCondition{Type: corev1.NodeDiskPressure, Status: corev1.ConditionTrue})
	f.door.Cache.Set(apitest.Nodes, pressed)
	files, output, _ := f.bundle("--cpu-profile=0")
	if !strings.Contains(output, "Collecting from 20 of 1204 hosts") || !strings.Contains(output, "1183 more doors or hosts with problems were omitted") {
		t.Errorf("the output is %s", output)
	}
	if files["hosts/host-01/picketd.log"] == "" || !strings.Contains(files["hosts/host-02/pods.json"], "web-x2z4k") ||
		!strings.Contains(files["hosts/host-02/events.json"], "cannot log in") || files["pods.json"] != "" || !strings.Contains(files["nodes.json"], "down-1199") {
		t.Errorf("the files are %v", slices.Sorted(maps.Keys(files)))
	}
	if all := fmt.Sprint(files); strings.Contains(all, "planted") {
		t.Error("the archive has a credential")
	}
}
