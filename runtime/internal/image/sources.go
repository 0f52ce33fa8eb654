package image

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
)

// Sources locates the host's mirrors and logins. All files are read for each pull and tag lookup, so changes need no restart.
type Sources struct {
	HostsDir string // hosts.toml directories, one per registry
	// DockerConfig is Docker's config.json. "" selects a kubelet's search path, which begins in DataDir.
	DockerConfig, DataDir string
	// ProviderConfig is a kubelet's CredentialProviderConfig, or a directory of them; "" for none. The programs are in ProviderBinDir.
	ProviderConfig, ProviderBinDir string
}

// Describe returns a text for each source of mirrors and logins that is in use, and the problems of their files, except for those that
// CheckHosts returns for HostsDir. It runs no program. address is containerd's socket.
func (s Sources) Describe(address string) (inUse []string, problems []error) {
	roots, problems := (&hostDirs{dir: s.HostsDir, address: address}).searchRoots()
	for _, root := range roots {
		entries, _ := os.ReadDir(root) // it need not exist
		var registries []string
		for _, entry := range entries {
			registries = append(registries, entry.Name())
		}
		if len(registries) > 0 {
			inUse = append(inUse, fmt.Sprintf("mirrors and certificates for %s in %s", strings.Join(registries, ", "), root))
		}
		if root != s.HostsDir {
			problems = append(problems, CheckHosts(root)...)
		}
	}
	docker, errs := s.readDockerConfig()
	inUse, problems = append(inUse, docker.describe()...), append(append(problems, errs...), docker.missingHelpers()...)
	providers, errs := s.readProviders()
	for _, p := range providers {
		inUse = append(inUse, fmt.Sprintf("logins for %s from the credential provider %s", strings.Join(p.MatchImages, ", "), p.path))
	}
	return inUse, append(problems, errs...)
}

// hostDirFunc returns the function with which one pull or tag lookup finds the directory of a registry.
func (h *hostDirs) hostDirFunc(log *slog.Logger) func(registry string) (string, error) {
	roots, problems := h.searchRoots()
	for _, err := range problems {
		log.Warn("ignoring some of containerd's registry settings", "error", err)
	}
	return findIn(roots)
}

// maxSourceSize bounds the output of a program that returns logins, in bytes.
const maxSourceSize = 4 << 20
