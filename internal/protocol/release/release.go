// Package release reports the release of picket that a program was built from, and the version of the Kubernetes API that it serves.
package release

import (
	goruntime "runtime"
	"runtime/debug"
	"strings"

	"k8s.io/apimachinery/pkg/version"
)

// Version returns the version of picket: stamped if the linker has set it, as the Makefile does, or else the module's version.
func Version(stamped string) string {
	if info, ok := debug.ReadBuildInfo(); stamped == "" && ok {
		stamped = info.Main.Version
	}
	if stamped == "" || stamped == "(devel)" {
		return "dev"
	}
	return stamped
}

// Kubernetes returns the Kubernetes version whose API types are served, with picket's own as build metadata
// ("v1.37.2+picket.0.1.0"). kubectl compares minor versions and warns when they are far apart.
func Kubernetes(picket string) version.Info {
	minor, patch := kubernetesVersion()
	return version.Info{
		Major: "1", Minor: minor, GitVersion: "v1." + minor + "." + patch + "+picket." + sanitizeMetadata(strings.TrimPrefix(picket, "v")),
		GoVersion: goruntime.Version(), Compiler: goruntime.Compiler, Platform: goruntime.GOOS + "/" + goruntime.GOARCH,
	}
}

// kubernetesVersion derives the version from the module k8s.io/api: v0.37.2 belongs to Kubernetes 1.37.2.
func kubernetesVersion() (minor, patch string) {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, module := range info.Deps {
			if parts := strings.Split(module.Version, "."); module.Path == "k8s.io/api" && len(parts) == 3 {
				return parts[1], parts[2]
			}
		}
	}
	return "37", "0"
}

// sanitizeMetadata replaces characters that semantic versions do not allow in build metadata.
func sanitizeMetadata(s string) string {
	if s == "" {
		return "dev"
	}
	return strings.Map(func(r rune) rune {
		switch {
		case r >= '0' && r <= '9', r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r == '-', r == '.':
			return r
		}
		return '-'
	}, s)
}
