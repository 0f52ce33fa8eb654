package pod

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/contrib/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/text/plaintext"
	"github.com/picketd/picket/runtime"
)

// kubeletSeccompDir is where a kubelet reads Localhost profiles. Some daemons install their profile there through a hostPath.
const kubeletSeccompDir = "/var/lib/kubelet/seccomp"

// seccompProfile returns the profile of a container, nil for Unconfined and for privileged containers. Localhost profiles are files
// below dir or, if it has none of that name, below kubeletSeccompDir.
func seccompProfile(p *corev1.SeccompProfile, s runtime.Security, dir string) (*specs.LinuxSeccomp, error) {
	if p == nil || s.Privileged {
		return nil, nil
	}
	switch p.Type {
	case corev1.SeccompProfileTypeUnconfined:
		return nil, nil
	case corev1.SeccompProfileTypeRuntimeDefault:
		// The default profile allows the system calls that the capabilities need.
		return seccomp.DefaultProfile(&specs.Spec{Process: &specs.Process{
			Capabilities: &specs.LinuxCapabilities{Bounding: effectiveCapabilities(s)},
		}}), nil
	case corev1.SeccompProfileTypeLocalhost:
		if p.LocalhostProfile == nil {
			return nil, configError("securityContext.seccompProfile: localhostProfile is missing")
		}
		return localSeccomp(*p.LocalhostProfile, dir, kubeletSeccompDir)
	}
	return nil, configError("securityContext.seccompProfile: unknown type %q", p.Type)
}

// localSeccomp reads a profile as containerd does, from the first directory that has it. Its format is OCI's, which is also Docker's
// except for the conditions includes, excludes and archMap. These are ignored.
func localSeccomp(name, dir, otherwise string) (*specs.LinuxSeccomp, error) {
	if !filepath.IsLocal(name) {
		return nil, configError("seccomp profile %q must be inside %s", name, dir)
	}
	path := filepath.Join(dir, name)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if other, otherErr := os.ReadFile(filepath.Join(otherwise, name)); otherErr == nil {
			path, data, err = filepath.Join(otherwise, name), other, nil
		}
	}
	if err != nil {
		return nil, configError("cannot load seccomp profile: %w", err) // err names the file
	}
	profile := &specs.LinuxSeccomp{}
	if err := json.Unmarshal(plaintext.Decode(data), profile); err != nil {
		return nil, configError("seccomp profile %s: %w", path, err)
	}
	if err := checkSeccomp(profile); err != nil {
		return nil, configError("seccomp profile %s: %w", path, err)
	}
	return profile, nil
}

var seccompActions = []specs.LinuxSeccompAction{
	specs.ActKill, specs.ActKillProcess, specs.ActKillThread, specs.ActTrap, specs.ActErrno, specs.ActTrace, specs.ActAllow, specs.ActLog,
}

var seccompOperators = []specs.LinuxSeccompOperator{
	specs.OpNotEqual, specs.OpLessThan, specs.OpLessEqual, specs.OpEqualTo, specs.OpGreaterEqual, specs.OpGreaterThan, specs.OpMaskedEqual,
}

// checkSeccomp returns an error for a profile that runc would reject. SCMP_ACT_NOTIFY is rejected because there is no listener.
func checkSeccomp(p *specs.LinuxSeccomp) error {
	if p.DefaultAction == "" {
		return errors.New("defaultAction is missing")
	}
	if !slices.Contains(seccompActions, p.DefaultAction) {
		return fmt.Errorf("defaultAction %s is not supported", p.DefaultAction)
	}
	for _, arch := range p.Architectures {
		if !strings.HasPrefix(string(arch), "SCMP_ARCH_") {
			return fmt.Errorf("architecture %s is not supported", arch)
		}
	}
	for _, call := range p.Syscalls {
		if !slices.Contains(seccompActions, call.Action) {
			return fmt.Errorf("action %q of %v is not supported", call.Action, call.Names)
		}
		for _, arg := range call.Args {
			if !slices.Contains(seccompOperators, arg.Op) {
				return fmt.Errorf("operator %q of %v is not supported", arg.Op, call.Names)
			}
		}
	}
	return nil
}
