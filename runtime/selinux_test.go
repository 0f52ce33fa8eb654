package runtime

import (
	"testing"
)

// A container has what its manifest asks for, and the rest from its pod: containers of one pod can read each other's files, others cannot.
func TestSELinuxContexts(t *testing.T) {
	for name, test := range map[string]struct {
		Security
		process, files string
	}{
		"default":    {Security{}, "system_u:system_r:container_t:s0:c147,c738", "system_u:object_r:container_file_t:s0:c147,c738"},
		"privileged": {Security{Privileged: true}, "", "system_u:object_r:container_file_t:s0:c147,c738"},
		"type": {
			Security{SELinux: &SELinux{Type: "container_logreader_t"}},
			"system_u:system_r:container_logreader_t:s0:c147,c738", "system_u:object_r:container_file_t:s0:c147,c738",
		},
		"everything": {Security{SELinux: &SELinux{User: "u", Role: "r", Type: "t", Level: "s0:c1,c2"}}, "u:r:t:s0:c1,c2", "u:object_r:container_file_t:s0:c1,c2"},
	} {
		process, files := selinuxContexts(ContainerConfig{Pod: PodConfig{UID: "5b0c2c6e-0000-4000-8000-000000000001"}, Security: test.Security})
		if process != test.process || files != test.files {
			t.Errorf("%s: process %s, files %s", name, process, files)
		}
	}
	if other := podLevel("5b0c2c6e-0000-4000-8000-000000000002"); other == podLevel("5b0c2c6e-0000-4000-8000-000000000001") {
		t.Errorf("two pods have level %s", other)
	}
}

// The next pod is prepared while the old pod runs, and must not take the volume from it.
func TestAKeptVolumeHasNoCategories(t *testing.T) {
	const own = "system_u:object_r:container_file_t:s0:c1,c2"
	if got := (Mount{ofSeveralPods: true}).fileLabel(own); got != "system_u:object_r:container_file_t:s0" {
		t.Errorf("a kept volume has the label %s", got)
	}
	if got := (Mount{}).fileLabel(own); got != own {
		t.Errorf("a volume of the pod has the label %s", got)
	}
}
