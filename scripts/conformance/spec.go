package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// specCount is the number of specs that isSelected selects. A new version of Kubernetes can change it, and the score in README.md with it.
const specCount = 290

// spec is one of Kubernetes' specs.
type spec struct {
	Name   string
	File   string // below test/e2e
	Labels []string

	number   int          // its position among all selected specs, which names its log
	expected *expectation // nil if it must pass
	result   result
}

// result is the outcome of a spec.
type result struct {
	State   string // Ginkgo's, such as passed, failed, skipped or timedout; empty if the suite did not report one
	Message string
}

// listSpecs returns the selected specs, sorted by name.
func listSpecs(ctx context.Context, suite string) ([]*spec, error) {
	out, err := querySuite(ctx, suite, "-list-specs")
	if err != nil {
		return nil, err
	}
	var specs []*spec
	if err := json.Unmarshal(out, &specs); err != nil {
		return nil, fmt.Errorf("cannot read the list of specs: %w", err)
	}
	for _, s := range specs {
		_, s.File, _ = strings.Cut(s.File, "/test/e2e/")
	}
	specs = slices.DeleteFunc(specs, func(s *spec) bool { return !s.isSelected() })
	if len(specs) != specCount {
		return nil, fmt.Errorf("the rules select %d specs instead of %d", len(specs), specCount)
	}
	slices.SortFunc(specs, func(a, b *spec) int { return strings.Compare(a.Name, b.Name) })
	for i, s := range specs {
		s.number = i + 1
	}
	return specs, nil
}

// querySuite runs the suite with a flag that only prints something.
func querySuite(ctx context.Context, suite, flag string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(suite, "suite"), flag, "-provider=skeleton", "-kubeconfig="+os.DevNull)
	cmd.Env, cmd.Stderr = []string{"GOGC=400"}, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("cannot run the suite with %s: %w", flag, err)
	}
	return out, nil
}

// isSelected selects all specs for DaemonSets and ControllerRevisions, and the conformance specs for pods and their volumes except those
// for in-place resize.
func (s *spec) isSelected() bool {
	common := strings.HasPrefix(s.File, "common/node/") || strings.HasPrefix(s.File, "common/storage/")
	return s.isForDaemonSets() || (common && (s.has("Conformance") || s.has("NodeConformance")) && !strings.Contains(s.File, "resize"))
}

func (s *spec) isForDaemonSets() bool {
	return s.File == "apps/daemon_set.go" || s.File == "apps/controller_revision.go"
}

func (s *spec) has(label string) bool { return slices.Contains(s.Labels, label) }

// labName names the lab in which a spec runs. Serial specs need a fleet to themselves, and one of them takes as long as all the others.
func (s *spec) labName() string {
	switch {
	case !s.has("Serial"):
		return "parallel"
	case strings.Contains(s.Name, "should surge pods"):
		return "surge"
	default:
		return "serial"
	}
}

// longFiles have specs that watch a pod or a Lease for minutes.
var longFiles = []string{"common/node/container_probe.go", "common/node/node_lease.go"}

// isLong reports whether a spec mostly waits, so that it should start early.
func (s *spec) isLong() bool { return slices.Contains(longFiles, s.File) }

// awaitsTimeout reports whether a spec may wait for one of the suite's timeouts of five minutes, so that it should start first.
func (s *spec) awaitsTimeout() bool { return s.has("Slow") || s.expected != nil }

// sample selects quick specs from most files. It has none with a tight timeout, because CI runs other tests at the same time.
var sample = regexp.MustCompile(strings.Join([]string{
	`ConfigMap should (be consumable|run through)`, `Secrets should (be consumable|patch)`, `Containers should`, `Downward API should`,
	`Downward API volume should (provide podname|update)`, `EmptyDir volumes should support \(root,0644`, `Ephemeral Containers`,
	`HostPath`, `InitContainer should invoke`, `Lease lease API`, `NodeLease should have`, `Projected combined`, `RuntimeClass should`,
	`Pods should (be submitted|be updated|get a host IP|support .* websockets)`, `Security Context When creating a container with runAsUser`,
	`Container Restart Rules`, `Sysctls .*should (support|reject)`, `Variable Expansion should (allow|fail)`, `termination message`,
	`poststart exec hook`,
}, "|"))

// isInSample reports whether CI runs a spec.
func (s *spec) isInSample() bool { return s.isForDaemonSets() || sample.MatchString(s.Name) }

func (s *spec) logName() string { return fmt.Sprintf("%03d.log", s.number) }
