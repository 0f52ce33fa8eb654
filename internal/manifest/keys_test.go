package manifest

import (
	"compress/gzip"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"pgregory.net/rapid"

	"github.com/picketd/picket/internal/testkit/simtest"
)

func TestCorrectedFileLosesNothing(t *testing.T) {
	port := func(list string) string { return "        ports: [" + list + "]\n" }
	env := func(list string) string { return "        env: [" + list + "]\n" }
	const udp, tcp, a, b, again = "{containerPort: 53, protocol: UDP}", "{containerPort: 53}", "{name: A, value: \"1\"}", "{name: B, value: \"2\"}", "{name: A, value: \"3\"}"
	for name, files := range map[string][]string{
		"port":              {port(udp), port(udp + ", " + tcp), port(udp)},
		"port, other order": {port(tcp), port(udp + ", " + tcp), port(tcp), port(udp)},
		"variable":          {env(a + ", " + b + ", " + again), env(a + ", " + b)},
		"later variable":    {env(a + ", " + b + ", " + again), env(b + ", " + again), env(a)},
		"host alias": {
			"      hostAliases: [{ip: 10.0.0.1, hostnames: [a]}, {ip: 10.0.0.1, hostnames: [b]}]\n", "      hostAliases: [{ip: 10.0.0.1, hostnames: [b]}]\n",
		},
		"spread": {
			"      topologySpreadConstraints: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: ScheduleAnyway}, {maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule}]\n",
			"      topologySpreadConstraints: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: ScheduleAnyway}]\n",
		},
	} {
		var current Object
		for i, file := range files {
			modified := decodeDaemonSet(t, with(file))
			if current, _ = mustApply(t, current, modified); Hash(current) != Hash(modified) {
				t.Errorf("%s: after file %d there is\n%s", name, i, mustEncode(t, current))
			}
			if _, changed := mustApply(t, current, modified); changed {
				t.Errorf("%s: file %d is a change twice", name, i)
			}
		}
	}
}

// Whatever a file said before, and whatever others have added: the object has what the file says, and what others have added.
func TestFileSaysWhatItSays(t *testing.T) {
	base := decodeDaemonSet(t, webYAML)
	simtest.Check(t, func(rt *rapid.T) {
		var current Object
		added := false
		for range rapid.IntRange(1, 5).Draw(rt, "files") {
			file := decodeDaemonSet(t, string(mustEncode(t, drawFile(rt, base))))
			merged, _, err := Apply(current, file)
			if err != nil {
				rt.Fatal(err)
			}
			want, got := file.DeepCopy(), merged.DeepCopyObject().(*appsv1.DaemonSet)
			Default(want)
			if theirs := takeTheirs(got); theirs != added {
				rt.Fatalf("others' fields are there: %t, they were added: %t\n%s", theirs, added, mustEncode(t, merged))
			}
			if !apiequality.Semantic.DeepEqual(want, got) {
				rt.Fatalf("the file says\n%s\nbut there is\n%s", mustEncode(t, want), mustEncode(t, got))
			}
			current = merged
			if !added && rapid.Bool().Draw(rt, "others write") {
				current, added = addTheirs(merged.(*appsv1.DaemonSet)), true
			}
		}
	})
}

const theirs = "theirs"

// drawFile gives a DaemonSet lists of a few values, so that they often have keys in common.
func drawFile(rt *rapid.T, base *appsv1.DaemonSet) *appsv1.DaemonSet {
	ds := base.DeepCopy()
	ds.Annotations = nil
	spec := &ds.Spec.Template.Spec
	c := &spec.Containers[0]
	few := rapid.SampledFrom([]string{"a", "b", "c"})
	number := rapid.Int32Range(1, 3)
	c.Env = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) corev1.EnvVar {
		return corev1.EnvVar{Name: few.Draw(t, "name"), Value: few.Draw(t, "value")}
	}), 0, 4).Draw(rt, "env")
	c.Ports = rapid.SliceOfNDistinct(rapid.Custom(func(t *rapid.T) corev1.ContainerPort {
		protocol := rapid.SampledFrom([]corev1.Protocol{"", corev1.ProtocolTCP, corev1.ProtocolUDP}).Draw(t, "protocol")
		return corev1.ContainerPort{ContainerPort: number.Draw(t, "port"), Protocol: protocol, Name: few.Draw(t, "name")}
	}), 0, 3, func(p corev1.ContainerPort) string { return p.Name }).Draw(rt, "ports")
	spec.HostAliases = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) corev1.HostAlias {
		return corev1.HostAlias{IP: rapid.SampledFrom([]string{"10.0.0.1", "10.0.0.2"}).Draw(t, "ip"), Hostnames: []string{few.Draw(t, "host")}}
	}), 0, 3).Draw(rt, "hostAliases")
	spec.Tolerations = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) corev1.Toleration {
		return corev1.Toleration{Key: few.Draw(t, "key"), Operator: corev1.TolerationOpExists, Effect: rapid.SampledFrom([]corev1.TaintEffect{"", corev1.TaintEffectNoSchedule}).Draw(t, "effect")}
	}), 0, 3).Draw(rt, "tolerations")
	spec.ImagePullSecrets = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) corev1.LocalObjectReference {
		return corev1.LocalObjectReference{Name: few.Draw(t, "secret")}
	}), 0, 3).Draw(rt, "imagePullSecrets")
	spec.Volumes = rapid.SliceOfNDistinct(rapid.Custom(func(t *rapid.T) corev1.Volume {
		v := corev1.Volume{Name: few.Draw(t, "volume")}
		if rapid.Bool().Draw(t, "of the host") {
			v.HostPath = &corev1.HostPathVolumeSource{Path: "/" + few.Draw(t, "path")}
		}
		return v
	}), 0, 3, func(v corev1.Volume) string { return v.Name }).Draw(rt, "volumes")
	for _, v := range spec.Volumes {
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: v.Name, MountPath: "/" + v.Name, ReadOnly: rapid.Bool().Draw(rt, "readOnly")})
	}
	c.Args = rapid.SliceOfN(few, 0, 3).Draw(rt, "args")
	if rapid.Bool().Draw(rt, "has a limit") {
		ds.Spec.RevisionHistoryLimit = new(number.Draw(rt, "limit"))
	}
	return ds
}

// addTheirs adds what others write beside the file.
func addTheirs(ds *appsv1.DaemonSet) *appsv1.DaemonSet {
	ds = ds.DeepCopy()
	metav1.SetMetaDataLabel(&ds.ObjectMeta, theirs, "x")
	c := &ds.Spec.Template.Spec.Containers[0]
	c.Env = append([]corev1.EnvVar{{Name: theirs}}, c.Env...)
	c.Ports = append(c.Ports, corev1.ContainerPort{Name: theirs, ContainerPort: 3, Protocol: corev1.ProtocolSCTP})
	return ds
}

// takeTheirs takes out what addTheirs has added, and what no file says; it says whether all of the former was there.
func takeTheirs(ds *appsv1.DaemonSet) bool {
	c := &ds.Spec.Template.Spec.Containers[0]
	_, all := ds.Labels[theirs]
	before := len(c.Env) + len(c.Ports)
	delete(ds.Labels, theirs)
	c.Env = slices.DeleteFunc(c.Env, func(e corev1.EnvVar) bool { return e.Name == theirs })
	c.Ports = slices.DeleteFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.Name == theirs })
	return all && before == len(c.Env)+len(c.Ports)+2
}

// The merge keys are too few where Kubernetes' own list map keys are more.
func TestBesidesAreKubernetesListMapKeys(t *testing.T) {
	file, err := os.Open("../../agent/api/openapi/apis_apps_v1.json.gz")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	plain, err := gzip.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}
	type field struct {
		Key  string   `json:"x-kubernetes-patch-merge-key"`
		Keys []string `json:"x-kubernetes-list-map-keys"`
	}
	var document struct {
		Components struct {
			Schemas map[string]struct{ Properties map[string]field }
		}
	}
	if err := json.NewDecoder(plain).Decode(&document); err != nil {
		t.Fatal(err)
	}
	found := map[string]bool{}
	for kind, schema := range document.Components.Schemas {
		for name, f := range schema.Properties {
			if f.Key == "" || len(f.Keys) < 2 || strings.HasSuffix(kind, "Status") {
				continue
			}
			found[f.Key] = true
			if want := []string{f.Key, secondaryKeys[f.Key].field}; !slices.Equal(f.Keys, want) {
				t.Errorf("the keys of %s.%s are %v, not %v", kind, name, f.Keys, want)
			}
		}
	}
	if len(found) != len(secondaryKeys) {
		t.Errorf("found %v", found)
	}
}

func TestMergeKeysComeBack(t *testing.T) {
	schema, err := strategicpatch.NewPatchMetaFromStruct(&appsv1.DaemonSet{})
	if err != nil {
		t.Fatal(err)
	}
	const document = `{"spec":{"template":{"spec":{"containers":[{"env":[{"name":"A"},{"name":"A"}],"name":"web","ports":[{"containerPort":53,"protocol":"UDP"},{"containerPort":53}]}]}}}}`
	_, _, keyed, err := prepareMerge(nil, nil, []byte(document), nil, schema)
	if err != nil || !strings.Contains(string(keyed), `"containerPort":53}`) || strings.Contains(string(keyed), `"containerPort":53,`) {
		t.Errorf("%v: %s", err, keyed)
	}
	if back, err := restoreMergeKeys(keyed, schema); err != nil || string(back) != document {
		t.Errorf("%v: %s", err, back)
	}
}
