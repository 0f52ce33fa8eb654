package release

import "testing"

func TestVersion(t *testing.T) {
	if got := Version("v0.2.0"); got != "v0.2.0" {
		t.Errorf("with the linker's version: %s", got)
	}
	if got := Version(""); got != "dev" { // a test has no version
		t.Errorf("with neither: %s", got)
	}
	for picket, want := range map[string]string{"v0.2.0": "+picket.0.2.0", "v0.2.1-0.20261220160638-000774d58c53+dirty": "+picket.0.2.1-0.20261220160638-000774d58c53-dirty"} {
		if got := Kubernetes(picket).GitVersion; len(got) < len(want) || got[len(got)-len(want):] != want {
			t.Errorf("%s: %s", picket, got)
		}
	}
}
