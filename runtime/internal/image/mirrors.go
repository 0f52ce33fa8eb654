package image

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"
	"github.com/pelletier/go-toml/v2"
)

const (
	// defaultHostsDir is the default of runtime.hostsDir. With it, the directories of containerd's config_path are used too.
	defaultHostsDir = "/etc/containerd/certs.d"
	// dockerHostsDir is in the default config_path of containerd 2.
	dockerHostsDir = "/etc/docker/certs.d"
	// defaultContainerdConfig is the file that containerd reads without --config.
	defaultContainerdConfig = "/etc/containerd/config.toml"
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
	file, running := containerdConfigFile(h.address)
	if running {
		if err := settings.read(file); err != nil {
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

// containerdConfigFile returns the configuration file of the containerd on a socket. running is false if the process cannot be found.
func containerdConfigFile(socket string) (file string, running bool) {
	process := socketProcessDir(socket)
	if process == "" {
		return "", false
	}
	line, err := os.ReadFile(process + "/cmdline")
	if err != nil {
		return "", false
	}
	file = defaultContainerdConfig
	args := strings.Split(string(line), "\x00")
	for i, arg := range args {
		switch flag, value, joined := strings.Cut(arg, "="); {
		case !slices.Contains([]string{"-c", "--c", "-config", "--config"}, flag):
		case joined:
			file = value
		case i+1 < len(args):
			file = args[i+1]
		}
	}
	if !filepath.IsAbs(file) {
		file = process + "/cwd/" + file
	}
	return file, true
}

// registrySettings are the settings for registries in containerd's configuration.
type registrySettings struct {
	cri, transfer string // config_path of these plugins
	inline        string // a file with the deprecated settings that config_path replaces
}

// criPlugins are the names of the plugin that pulls a kubelet's images, in versions 1, 2 and 3 of containerd's configuration.
var criPlugins = []string{"cri", "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.images"}

// read reads a configuration file and the files that it imports. As in containerd, later files override earlier ones.
func (r *registrySettings) read(file string) error {
	for files, i := []string{file}, 0; i < len(files); i++ {
		imports, err := r.readOne(files[i])
		if errors.Is(err, fs.ErrNotExist) && files[i] == defaultContainerdConfig {
			continue // containerd runs without a file
		}
		if err != nil {
			return err
		}
		for _, pattern := range imports {
			if !filepath.IsAbs(pattern) {
				pattern = filepath.Join(filepath.Dir(files[i]), pattern)
			}
			matches, err := filepath.Glob(pattern)
			if err != nil {
				return fmt.Errorf("%s: imports: %w", files[i], err)
			}
			files = append(files, slices.DeleteFunc(matches, func(m string) bool { return slices.Contains(files, m) })...)
		}
	}
	return nil
}

func (r *registrySettings) readOne(file string) (imports []string, err error) {
	data, err := readSmallFile(file)
	if err != nil {
		return nil, err
	}
	var parsed struct {
		Imports []string
		Plugins map[string]struct {
			ConfigPath string `toml:"config_path"`
			Registry   struct {
				ConfigPath       string `toml:"config_path"`
				Mirrors, Configs map[string]any
			}
		}
	}
	if err := toml.Unmarshal(data, &parsed); err != nil { // its text may quote a password
		if at := (*toml.DecodeError)(nil); errors.As(err, &at) {
			line, _ := at.Position()
			file = fmt.Sprintf("%s:%d", file, line)
		}
		return nil, fmt.Errorf("%s: not a valid configuration in TOML: check it with `containerd config dump`", file)
	}
	for _, name := range criPlugins {
		registry := parsed.Plugins[name].Registry
		r.cri = cmp.Or(registry.ConfigPath, r.cri)
		if len(registry.Mirrors)+len(registry.Configs) > 0 {
			r.inline = file
		}
	}
	r.transfer = cmp.Or(parsed.Plugins["io.containerd.transfer.v1.local"].ConfigPath, r.transfer)
	return parsed.Imports, nil
}
