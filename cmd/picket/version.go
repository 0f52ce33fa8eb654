package main

import (
	"strings"
	_ "unsafe" // for go:linkname

	kubernetes "k8s.io/component-base/version"

	"github.com/picketd/picket/internal/protocol/release"
)

// version is the version of picket. The Makefile has the linker set it.
var version string

// These are variables of k8s.io/component-base/version, which kubectl's version command prints. Kubernetes sets them with linker flags.
// Here init does, so that they are right after `go install` too.
var (
	//go:linkname gitVersion k8s.io/component-base/version.gitVersion
	gitVersion string
	//go:linkname gitMajor k8s.io/component-base/version.gitMajor
	gitMajor string
	//go:linkname gitMinor k8s.io/component-base/version.gitMinor
	gitMinor string
	//go:linkname gitCommit k8s.io/component-base/version.gitCommit
	gitCommit string
)

func init() {
	version = release.Version(version)
	own := release.Kubernetes(version)
	gitVersion, gitMajor, gitMinor = own.GitVersion, own.Major, own.Minor
	if strings.HasPrefix(gitCommit, "$") { // a placeholder: the Makefile sets the commit
		gitCommit = ""
	}
	_ = kubernetes.SetDynamicVersion(gitVersion) // fails only if it is not gitVersion
}
