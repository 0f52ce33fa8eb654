package image

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"

	"github.com/picketd/picket/runtime/internal/containerd"
)

const (
	// defaultHostsDir is the default of runtime.hostsDir. With it, the directories of containerd's config_path are used too.
	defaultHostsDir = "/etc/containerd/certs.d"
	// dockerHostsDir is in the default config_path of containerd 2.
	dockerHostsDir = "/etc/docker/certs.d"
)

// hostDirs finds the directory with the hosts.toml and the certificates of a registry. It is safe for concurrent use.
type hostDirs struct {
	dir     string // runtime.hostsDir
	address string // containerd's socket

	mu   sync.Mutex
	last []string // the roots when containerd's configuration was last readable
}

// searchRoots returns the directories to search, in order, and the problems of containerd's configuration. That is read from its files, because
// containerd 2 does not report config_path, and neither does a containerd without the CRI plugin.
func (h *hostDirs) searchRoots() (roots []string, problems []error) {
	switch h.dir {
	case "":
		return nil, nil
	case defaultHostsDir:
	default:
		return []string{h.dir}, nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	var settings registrySettings
	file, running := containerd.ConfigFile(h.address)
	if running {
		if err := containerd.ReadConfig(file, settings.add); err != nil {
			problems = append(problems, fmt.Errorf("cannot read containerd's config_path: %w", err))
		} else {
			h.last = filepath.SplitList(cmp.Or(settings.cri, settings.transfer, dockerHostsDir))
		}
	}
	if settings.inline != "" {
		problems = append(problems, fmt.Errorf("%s: registry.mirrors and registry.configs are deprecated, and picketd does not use them: move them to hosts.toml files", settings.inline))
	}
	if slices.Contains(h.last, h.dir) {
		return h.last, problems
	}
	return append([]string{h.dir}, h.last...), problems
}

// findIn returns a function that finds a registry's directory in the first root that has one, as containerd does.
func findIn(roots []string) func(registry string) (string, error) {
	return func(registry string) (string, error) {
		for _, root := range roots {
			if dir, err := config.HostDirFromRoot(root)(registry); !errdefs.IsNotFound(err) {
				return dir, err
			}
		}
		return "", errdefs.ErrNotFound
	}
}

// registrySettings are the settings for registries in containerd's configuration.
type registrySettings struct {
	cri, transfer string // config_path of these plugins
	inline        string // a file with the deprecated settings that config_path replaces
}

// criPlugins are the names of the plugin that pulls a kubelet's images, in versions 1, 2 and 3 of containerd's configuration.
var criPlugins = []string{"cri", "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.images"}

// registryPlugin is the part of a plugin's section that concerns registries.
type registryPlugin struct {
	ConfigPath string `toml:"config_path"`
	Registry   struct {
		ConfigPath       string `toml:"config_path"`
		Mirrors, Configs map[string]any
	}
}

// add adds the settings of one file. As in containerd, later files override earlier ones.
func (r *registrySettings) add(file string, plugins map[string]registryPlugin) {
	for _, name := range criPlugins {
		registry := plugins[name].Registry
		r.cri = cmp.Or(registry.ConfigPath, r.cri)
		if len(registry.Mirrors)+len(registry.Configs) > 0 {
			r.inline = file
		}
	}
	r.transfer = cmp.Or(plugins["io.containerd.transfer.v1.local"].ConfigPath, r.transfer)
}
