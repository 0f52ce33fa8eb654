package manifest

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"
)

const onceYAML = `apiVersion: batch/v1
kind: Job
metadata:
  name: once
  namespace: default
  annotations: {picket.io/run-on: EveryHost}
spec:
  template:
    spec:
      containers: [{name: main, image: "busybox:1"}]
`

// onceWith returns the Job once after replacements in its text.
func onceWith(t *testing.T, oldNew ...string) *batchv1.Job {
	t.Helper()
	j := &batchv1.Job{}
	if err := yaml.UnmarshalStrict([]byte(strings.NewReplacer(oldNew...).Replace(onceYAML)), j); err != nil {
		t.Fatal(err)
	}
	return j
}

// These are parts of onceYAML.
const onceRunOn, onceTemplate, onceContainers = "picket.io/run-on: EveryHost", "  template:\n", `containers: [{name: main, image: "busybox:1"}]`

func TestInvalidJobs(t *testing.T) {
	const runOn, spec, template, containers = onceRunOn, "\nspec:\n", onceTemplate, onceContainers
	const pod, annotation = "spec.template.spec.", "metadata.annotations[picket.io/"
	for _, c := range []struct{ old, new, want string }{
		{runOn, "", annotation + "run-on]: Required value: picket runs a Job only if"},
		{runOn, "picket.io/run-on: OneHost", annotation + "run-on]: Unsupported value"},
		{runOn, runOn + ", picket.io/reboot: Sometimes", annotation + "reboot]: Unsupported value"},
		{runOn, runOn + ", picket.io/reboot-after: 'true'", annotation + "reboot-after]: Forbidden: applies only to a Job that reboots"},
		{runOn, runOn + ", picket.io/reboot: Always, picket.io/reboot-settle: '60'", annotation + "reboot-settle]: Invalid value"},
		{runOn, runOn + ", picket.io/reboot: Always, picket.io/reboot-before: ' '", annotation + "reboot-before]: Required value"},
		{runOn, runOn + ", picket.io/on-failure: Rollback", annotation + "on-failure]: Unsupported value"},
		{runOn, runOn + ", picket.io/waves: '(('", annotation + "waves]: Invalid value"},
		{runOn, runOn + ", picket.io/paused: 'true'", annotation + "paused]: Forbidden: applies only to DaemonSets: to pause a Job"},
		{"name: once", "name: " + strings.Repeat("a", 64), "metadata.name: Too long"},
		{spec, spec + "  parallelism: -1\n", "spec.parallelism: Invalid value"},
		{spec, spec + "  backoffLimit: 10001\n", "spec.backoffLimit: Invalid value"},
		{spec, spec + "  activeDeadlineSeconds: 9223372036854775807\n", "spec.activeDeadlineSeconds: Invalid value"},
		{spec, spec + "  ttlSecondsAfterFinished: -1\n", "spec.ttlSecondsAfterFinished: Invalid value"},
		{spec, spec + "  completionMode: Indexed\n", "spec.completionMode: Forbidden"},
		{spec, spec + "  selector: {matchLabels: {a: b}}\n", "spec.selector: Forbidden: is generated"},
		{template, template + "    metadata: {labels: {controller-uid: x}}\n", "spec.template.metadata.labels[controller-uid]: Forbidden"},
		{template, template + "    metadata: {labels: {job-name: other}}\n", "spec.template.metadata.labels[job-name]: Invalid value"},
		{template, template + "    metadata: {annotations: {picket.io/from-node: job-name}}\n", "spec.template.metadata.annotations[picket.io/from-node]"},
		{
			template, template + `    metadata: {annotations: {picket.io/overrides: '[{nodes: a, spec: {hostUsers: false}}]'}}` + "\n",
			"spec.template.metadata.annotations[picket.io/overrides][0].spec.hostUsers: Forbidden",
		},
		{
			template, template + `    metadata: {annotations: {picket.io/overrides: '[{nodes: a, spec: {restartPolicy: OnFailure}}]'}}` + "\n",
			"spec.template.metadata.annotations[picket.io/overrides][0].spec.restartPolicy: Forbidden",
		},
		{containers, "containers: []", pod + "containers: Required value"},
		{containers, containers + "\n      restartPolicy: Always", pod + "restartPolicy: Unsupported value"},
		{containers, containers + "\n      hostUsers: false", pod + "hostUsers: Forbidden"},
		{"name: main", "name: main, restartPolicy: OnFailure", pod + "containers[0].restartPolicy: Forbidden"},
		{
			"name: main", "name: main, restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: In}}]",
			pod + "containers[0].restartPolicyRules: Forbidden",
		},
	} {
		if got := refusals(onceWith(t, c.old, c.new), nil); len(got) != 1 || !strings.HasPrefix(got[0], c.want) {
			t.Errorf("%s:\ngot  %q\nwant %s", c.new, got, c.want)
		}
	}
}

func TestValidJobs(t *testing.T) {
	const runOn, template, containers = onceRunOn, onceTemplate, onceContainers
	for _, valid := range [][]string{
		{},
		{"name: once", "name: " + strings.Repeat("a", 63)},
		{runOn, runOn + ", picket.io/reboot: IfRequired", containers, "nodeSelector: {a: b}"},
		{containers, containers + "\n      activeDeadlineSeconds: 5\n      initContainers: [{name: sidecar, image: a, restartPolicy: Always}]"},
		{template, template + `    metadata: {annotations: {picket.io/overrides: '[{nodes: a, spec: {hostPID: true}}]'}}` + "\n"},
	} {
		if got := refusals(onceWith(t, valid...), nil); len(got) > 0 {
			t.Errorf("%q: %q", valid, got)
		}
	}
}

// A field that a new version of k8s.io/api adds must be implemented or refused.
func TestEveryFieldOfAJobIsSupportedOrRefused(t *testing.T) {
	supported := strings.Fields("parallelism activeDeadlineSeconds backoffLimit template ttlSecondsAfterFinished suspend")
	for f := range reflect.TypeFor[batchv1.JobSpec]().Fields() {
		name, _ := jsonName(f)
		if slices.Contains(supported, name) {
			continue
		}
		j, value := onceWith(t), reflect.New(f.Type.Elem())
		if value.Elem().Kind() == reflect.Bool {
			value.Elem().SetBool(true)
		}
		reflect.ValueOf(&j.Spec).Elem().FieldByIndex(f.Index).Set(value)
		if got := refusals(j, nil); len(got) != 1 || !strings.HasPrefix(got[0], "spec."+name+": Forbidden") {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestUpdatesOfAJob(t *testing.T) {
	const always, unfinished, never = "always", "while unfinished", "never"
	annotate := func(key, value string) func(*batchv1.Job) {
		return func(j *batchv1.Job) { j.Annotations["picket.io/"+key] = value }
	}
	for name, c := range map[string]struct {
		change  func(*batchv1.Job)
		allowed string
	}{
		"label":        {func(j *batchv1.Job) { j.Labels["a"] = "b" }, always},
		"ttl":          {func(j *batchv1.Job) { j.Spec.TTLSecondsAfterFinished = ptr.To[int32](5) }, always},
		"parallelism":  {func(j *batchv1.Job) { j.Spec.Parallelism = ptr.To[int32](5) }, unfinished},
		"suspend":      {func(j *batchv1.Job) { j.Spec.Suspend = new(true) }, unfinished},
		"deadline":     {func(j *batchv1.Job) { j.Spec.ActiveDeadlineSeconds = ptr.To[int64](5) }, unfinished},
		"on-failure":   {annotate("on-failure", "Continue"), unfinished},
		"image":        {func(j *batchv1.Job) { j.Spec.Template.Spec.Containers[0].Image = "b" }, never},
		"backoffLimit": {func(j *batchv1.Job) { j.Spec.BackoffLimit = ptr.To[int32](5) }, never},
		"selector":     {func(j *batchv1.Job) { j.Spec.Selector.MatchLabels["a"] = "b" }, never},
		"run-on":       {func(j *batchv1.Job) { delete(j.Annotations, "picket.io/run-on") }, never},
		"reboot":       {annotate("reboot", "Always"), never},
		"waves":        {annotate("waves", "a=b"), never},
	} {
		for _, finished := range []bool{false, true} {
			old := defaulted(onceWith(t))
			AddJobSelector(old, "uid")
			if finished {
				old.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: corev1.ConditionTrue}}
			}
			j := old.DeepCopy()
			c.change(j)
			if got, want := refusals(j, old), c.allowed == always || c.allowed == unfinished && !finished; len(got) == 0 != want {
				t.Errorf("%s, finished %t: %q, but the change is allowed %s", name, finished, got, c.allowed)
			}
		}
	}
}

// Published manifests and charts contain Jobs that are meant to run once in a cluster. The rest of such a file is still applied.
func TestJobsWithoutTheAnnotationAreSkipped(t *testing.T) {
	for _, kind := range []string{"batch/v1\nkind: Job", "extensions/v1beta1\nkind: Job", "batch/v1\nkind: job"} {
		text := strings.Replace(onceYAML, "batch/v1\nkind: Job", kind, 1)
		file, err := Decode("a.yaml", []byte(webYAML+"---\n"+strings.Replace(text, "run-on", "other", 1)))
		if err != nil || len(file.Objects) != 1 || len(file.Skipped) != 1 {
			t.Errorf("%q: %v, %d objects, skipped %v", kind, err, len(file.Objects), file.Skipped)
		}
		if file, err = Decode("a.yaml", []byte(text)); len(file.Skipped) > 0 || (err == nil) != (text == onceYAML) {
			t.Errorf("%q with the annotation: %v, skipped %v", kind, err, file.Skipped)
		}
	}
}

func TestJobsWithGeneratedNamesPassTheCheck(t *testing.T) {
	text := strings.Replace(onceYAML, "name: once", "generateName: once-", 1)
	if file, err := Decode("a.yaml", []byte(text+"---\n"+text)); err != nil || len(file.Objects) != 2 {
		t.Errorf("%v, %d objects", err, len(file.Objects))
	}
}

func TestDirectoryRefusesJobs(t *testing.T) {
	const want = "a Job cannot be in the manifests directory"
	d, c, dir := newDirectory(t)
	put(t, dir, "a.yaml", webYAML+"---\n"+onceYAML)
	d.scan(t.Context())
	if got := c.drain(); len(got) != 1 || !strings.Contains(got[0], want) {
		t.Errorf("the directory reports %q", got)
	}
	if checked, _, err := CheckTree(dir, false); err != nil || !strings.Contains(fmt.Sprint(checked[0].Errors), want) {
		t.Errorf("the check reports %v, %v", checked, err)
	}
}

func TestOnlyTheAPISetsCompletions(t *testing.T) {
	served := onceWith(t, onceRunOn, onceRunOn+", picket.io/hosts: '3'", onceTemplate, "  completions: 3\n"+onceTemplate)
	Default(served)
	patched, earlier := served.DeepCopy(), served.DeepCopy()
	*patched.Spec.Completions, *earlier.Spec.Completions, earlier.Status.Active = 1, 4, 1
	for name, j := range map[string]*batchv1.Job{"manifest": onceWith(t), "copy": served.DeepCopy(), "earlier copy": earlier, "patch": patched} {
		Default(j)
		CopyJobStatus(j, served)
		if errs := validateJob(j, served); (len(errs) > 0) != (j == patched) || SameSpec(j, served) == (j == patched) {
			t.Errorf("%s: %v, with the spec %+v", name, errs, j.Spec)
		}
		if CopyJobStatus(j, nil); j.Spec.Completions != nil {
			t.Errorf("%s: the completions are stored", name)
		}
	}
}
