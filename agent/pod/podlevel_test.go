package pod

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestDownwardAPIUsesPodLevelLimits(t *testing.T) {
	list := func(cpu, memory string) corev1.ResourceList {
		l := corev1.ResourceList{}
		for name, q := range map[corev1.ResourceName]string{corev1.ResourceCPU: cpu, corev1.ResourceMemory: memory} {
			if q != "" {
				l[name] = resource.MustParse(q)
			}
		}
		return l
	}
	for _, c := range []struct {
		name           string
		pod, container corev1.ResourceList
		want           string // limits.cpu, limits.memory, requests.memory
	}{
		{"of the pod", list("500m", "64Mi"), nil, "500 64 0"},
		{"of the container first", list("500m", "64Mi"), list("", "32Mi"), "500 32 0"},
		{"of the host last", list("", "64Mi"), nil, "2000 64 0"},
		{"zero is no limit", list("0", "64Mi"), list("0", "0"), "2000 64 0"},
	} {
		f := testFacts()
		f.pod.Spec.Resources = &corev1.ResourceRequirements{Limits: c.pod, Requests: c.pod}
		f.pod.Spec.InitContainers = testPod("init").Spec.Containers
		for _, container := range []*corev1.Container{&f.pod.Spec.Containers[0], &f.pod.Spec.InitContainers[0]} {
			container.Resources.Limits = c.container
			container.Env = []corev1.EnvVar{resourceEnv("A", "limits.cpu", "1m"), resourceEnv("B", "limits.memory", "1Mi"), resourceEnv("C", "requests.memory", "")}
			env, err := f.resolveEnv(container)
			if err != nil {
				t.Fatal(err)
			}
			expect(t, c.name+", env", env.values["A"]+" "+env.values["B"]+" "+env.values["C"], c.want)

			volume := corev1.Volume{VolumeSource: corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{}}}
			for _, v := range container.Env {
				v.ValueFrom.ResourceFieldRef.ContainerName = container.Name
				volume.DownwardAPI.Items = append(volume.DownwardAPI.Items, corev1.DownwardAPIVolumeFile{Path: v.Name, ResourceFieldRef: v.ValueFrom.ResourceFieldRef})
			}
			files, _, err := f.payloadOf(&volume)
			if err != nil {
				t.Fatal(err)
			}
			expect(t, c.name+", volume", fmt.Sprintf("%s %s %s", files["A"].data, files["B"].data, files["C"].data), c.want)
		}
	}
}

func TestHugePagesOfThePodCountForVolumes(t *testing.T) {
	f := testFacts()
	f.pod.Spec.Resources = &corev1.ResourceRequirements{Limits: corev1.ResourceList{"hugepages-2Mi": resource.MustParse("4Mi")}}
	if got := (volumes{f}).requestedHugePages(); !slices.Equal(got, []int64{2 << 20}) {
		t.Errorf("page sizes: %v", got)
	}
}
