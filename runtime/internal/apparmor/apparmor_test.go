package apparmor

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The labels are those of processes from exec on Ubuntu 26.04, with runc and with crun.
func TestDefaultProfileHasRulesForStackedLabels(t *testing.T) {
	profile, err := defaultProfile()
	if err != nil {
		t.Fatal(err)
	}
	for _, rule := range []string{"signal (send,receive)", "ptrace (trace,tracedby,read,readby)"} {
		for _, peer := range []string{"picket-default", "picket-default//&*", "*//&picket-default"} {
			if !strings.Contains(profile, rule+" peer="+peer+",") {
				t.Errorf("the profile lacks %s for %s", rule, peer)
			}
		}
	}
}

// An upgrade replaces the profile of running containers without a canary, so a new rule of containerd needs a decision. AF_ALG is denied
// because it lets a container write to the page cache of an unpatched host.
func TestDefaultProfileDeniesNoFurtherSockets(t *testing.T) {
	profile, err := defaultProfile()
	if err != nil {
		t.Fatal(err)
	}
	denied := regexp.MustCompile(`deny network.*`).FindAllString(profile, -1)
	if !slices.Equal(denied, []string{"deny network alg,"}) {
		t.Errorf("the profile has the rules %q", denied)
	}
}

func TestLoadedProfileIsUsedIfItCannotBeReplaced(t *testing.T) {
	t.Setenv("PATH", t.TempDir()) // without apparmor_parser
	var log strings.Builder
	var loader Loader
	for range 2 {
		if err := loader.loadLocked(t.Context(), slog.New(slog.NewTextHandler(&log, nil)), true); err != nil {
			t.Error(err)
		}
	}
	if strings.Count(log.String(), "level=WARN") != 1 {
		t.Errorf("want one warning, got %q", &log)
	}
}
