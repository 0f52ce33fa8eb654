package containerd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/containerd/containerd/api/types/runc/options"
	runtimeoptions "github.com/containerd/containerd/api/types/runtimeoptions/v1"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/plugins"
	"github.com/containerd/typeurl/v2"
	"github.com/pelletier/go-toml/v2"
)

// ErrHandler means that containerd's configuration has no usable runtime of the wanted name.
var ErrHandler = errors.New("runtime handler")

// builtInHandler is the runtime that containerd has without any configuration.
const builtInHandler = "runc"

// Handler is one of the runtimes in the CRI section of containerd's configuration.
type Handler struct {
	Type    string         `json:"runtimeType" toml:"runtime_type"`
	Path    string         `json:"runtimePath" toml:"runtime_path"` // of the shim
	Options map[string]any `json:"options"     toml:"options"`
}

// handlers is the table "containerd" of the CRI section, as the plugin reports it and as files have it.
type handlers struct {
	Default  string             `json:"defaultRuntimeName" toml:"default_runtime_name"`
	Runtimes map[string]Handler `json:"runtimes"           toml:"runtimes"`

	unreadable error // why the configuration is unknown
	noDefault  error // why plain runc is used in place of the default
}

// criSection is the configuration of the CRI plugin.
type criSection struct {
	Containerd handlers `json:"containerd" toml:"containerd"`
}

// criRuntimePlugins are the names of the CRI section in versions 1, 2 and 3 of containerd's configuration.
var criRuntimePlugins = []string{"cri", "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime"}

// Handler returns the runtime that a kubelet's containers get for a handler's name; "" selects the default. It is cached until Reset.
func (c *Client) Handler(ctx context.Context, name string) (Handler, error) {
	if known := c.handlers.Load(); known != nil && (known.unreadable == nil || name == "") {
		return known.find(name)
	}
	h, err := c.loadHandlers(ctx)
	if err != nil {
		return Handler{}, err
	}
	return h.find(name)
}

// CheckDefaultHandler checks the default runtime again. It returns why containers get runc in its place, or "" if they do not.
func (c *Client) CheckDefaultHandler(ctx context.Context) (problem string, err error) {
	h := c.handlers.Load()
	if h == nil || h.unreadable != nil {
		h, err = c.loadHandlers(ctx)
		if err != nil {
			return "", err
		}
	}
	checked := *h
	checked.noDefault = nil
	checked.noDefault = checked.checkDefault() // its program may have been installed or removed
	c.handlers.CompareAndSwap(h, &checked)
	return checked.defaultProblem(), nil
}

func (h *handlers) defaultProblem() string {
	switch {
	case h.noDefault == nil:
		return ""
	case h.unreadable != nil:
		return fmt.Sprintf("containers use runc, because containerd's configuration cannot be read: %v", h.unreadable)
	}
	return fmt.Sprintf("containers use runc, because containerd's default runtime %q cannot be used: %v; repair that runtime, or change "+
		"default_runtime_name in containerd's config.toml and restart containerd", cmp.Or(h.Default, builtInHandler), h.noDefault)
}

func (c *Client) loadHandlers(ctx context.Context) (*handlers, error) {
	var section criSection
	found, err := c.readCRIConfig(ctx, &section)
	if err != nil {
		return nil, err
	}
	h := section.Containerd
	if !found {
		h = readHandlers(c.Config.Address)
	}
	h.noDefault = h.checkDefault()
	if previous := c.handlers.Swap(&h); previous == nil && h.noDefault != nil {
		c.Config.Log.Warn("cannot use containerd's default runtime; using runc instead", "error", h.noDefault)
	}
	return &h, nil
}

// checkDefault returns an error if containers without a RuntimeClass cannot use the default runtime. Earlier releases always used runc, so
// such a configuration must not stop them.
func (h *handlers) checkDefault() error {
	handler, err := h.find("")
	if err = cmp.Or(h.unreadable, err); err != nil {
		return err
	}
	if !handler.UsesRuncShim() {
		return fmt.Errorf("its type %s can be selected only with a RuntimeClass", handler.Type)
	}
	var o options.Options
	if err := handler.assignOptions(&o); err != nil || !filepath.IsAbs(o.BinaryName) {
		return err
	}
	_, err = os.Stat(o.BinaryName)
	return err
}

// readHandlers reads the files of a containerd whose CRI plugin does not run, as in Docker's packages.
func readHandlers(socket string) handlers {
	file, running := ConfigFile(socket)
	if !running {
		return handlers{unreadable: errors.New("containerd's CRI plugin is not running, and the containerd process is not visible: enable the plugin")}
	}
	var h handlers
	if err := ReadConfig(file, h.add); err != nil {
		return handlers{unreadable: err}
	}
	return h
}

// add adds the runtimes of one file. Later files override single settings of earlier ones.
func (h *handlers) add(_ string, sections map[string]criSection) {
	if h.Runtimes == nil {
		h.Runtimes = map[string]Handler{}
	}
	for _, plugin := range criRuntimePlugins {
		later := sections[plugin].Containerd
		h.Default = cmp.Or(later.Default, h.Default)
		for name, r := range later.Runtimes {
			earlier, merged := h.Runtimes[name], map[string]any{}
			maps.Copy(merged, earlier.Options)
			maps.Copy(merged, r.Options)
			h.Runtimes[name] = Handler{Type: cmp.Or(r.Type, earlier.Type), Path: cmp.Or(r.Path, earlier.Path), Options: merged}
		}
	}
}

func (h *handlers) find(name string) (Handler, error) {
	if name == "" && h.noDefault != nil {
		return Handler{}, nil
	}
	name = cmp.Or(name, h.Default, builtInHandler)
	if found, ok := h.Runtimes[name]; ok || name == builtInHandler {
		return found, nil
	}
	if h.unreadable != nil {
		return Handler{}, fmt.Errorf("%w %q is unknown: cannot read containerd's configuration: %w", ErrHandler, name, h.unreadable)
	}
	names := append(slices.Collect(maps.Keys(h.Runtimes)), builtInHandler)
	slices.Sort(names)
	return Handler{}, fmt.Errorf("%w %q is not configured on this host (available: %s): add containerd.runtimes.%s to the CRI section of "+
		"containerd's config.toml and restart containerd", ErrHandler, name, strings.Join(slices.Compact(names), ", "), name)
}

// UsesRuncShim reports whether the handler runs runc, or a program with runc's command line. The shims that containerd 2 has removed
// cannot serve a whole pod, so their successor is used.
func (h Handler) UsesRuncShim() bool {
	return slices.Contains([]string{"", plugins.RuntimeRuncV2, "io.containerd.runc.v1", "io.containerd.runtime.v1.linux"}, h.Type)
}

// RuntimeInfo returns the runtime for a container's record. systemd replaces runc's option SystemdCgroup, which must fit the cgroup path
// in the container's spec.
func (h Handler) RuntimeInfo(systemd bool) (containers.RuntimeInfo, error) {
	name, decoded, err := h.decodeOptions(systemd)
	if err != nil {
		return containers.RuntimeInfo{}, fmt.Errorf("%w of type %s has invalid options in containerd's config.toml: %w", ErrHandler, name, err)
	}
	info := containers.RuntimeInfo{Name: cmp.Or(h.Path, name)}
	if decoded != nil {
		info.Options, err = typeurl.MarshalAny(decoded)
	}
	return info, err
}

// decodeOptions returns the shim's name and the message that it expects, nil if there is none.
func (h Handler) decodeOptions(systemd bool) (shim string, message any, err error) {
	if h.UsesRuncShim() {
		o := &options.Options{}
		err = h.assignOptions(o)
		o.SystemdCgroup = systemd
		return plugins.RuntimeRuncV2, o, err
	}
	if len(h.Options) == 0 {
		return h.Type, nil, nil
	}
	o := &runtimeoptions.Options{}
	if err = h.assignOptions(o); err == nil && o.ConfigPath == "" {
		o.ConfigBody, err = toml.Marshal(h.Options)
	}
	return h.Type, o, err
}

// assignOptions sets the fields of a message from the options. Options are named like Go fields, and the JSON names of the fields have
// underscores, so each option is first given the name that its field has in JSON.
func (h Handler) assignOptions(message any) error {
	renamed := map[string]any{}
	for _, field := range reflect.VisibleFields(reflect.TypeOf(message).Elem()) {
		tag, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		for name, value := range h.Options {
			if strings.EqualFold(name, field.Name) {
				renamed[tag] = value
			}
		}
	}
	encoded, err := json.Marshal(renamed)
	if err != nil {
		return err
	}
	return json.Unmarshal(encoded, message)
}
