package containerd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/api/services/introspection/v1"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/defaults"
	"github.com/containerd/containerd/v2/plugins"
	"google.golang.org/grpc"
)

// preferredSnapshotters need no configuration. The best come first; native is last, because it copies every layer.
var preferredSnapshotters = []string{defaults.DefaultSnapshotter, "btrfs", "zfs", "native"}

// Snapshotter returns the containerd snapshotter for new images and containers. Existing ones keep the snapshotter that created them.
// The choice is made again when containerd is connected again, because its configuration may have changed.
func (c *Client) Snapshotter(ctx context.Context) (string, error) {
	if name := c.snapshotter.Load(); name != nil {
		return *name, nil
	}
	found, err := listSnapshotters(ctx, c.Client)
	if err != nil {
		return "", c.MapError(err)
	}
	name, err := found.selectSnapshotter(c.Config.Snapshotter)
	if err == nil && c.snapshotter.CompareAndSwap(nil, &name) {
		c.Config.Log.Info("selected a containerd snapshotter", "snapshotter", name)
	}
	return name, err
}

// Snapshots returns the containerd service of the chosen snapshotter.
func (c *Client) Snapshots(ctx context.Context) (snapshots.Snapshotter, error) {
	name, err := c.Snapshotter(ctx)
	if err != nil {
		return nil, err
	}
	return c.SnapshotService(name), nil
}

// ImageDir returns the directory in which containerd keeps the file systems of images and containers. It is cached until Reset.
func (c *Client) ImageDir(ctx context.Context) (string, error) {
	if dir := c.imageDir.Load(); dir != nil {
		return *dir, nil
	}
	snapshotter, err := c.Snapshotter(ctx)
	if err != nil {
		return "", err
	}
	dir, err := c.pluginRoot(ctx, "type==io.containerd.snapshotter.v1,id=="+snapshotter)
	if errors.Is(err, ErrNotFound) { // not every snapshotter reports its root, which is next to the content store's
		dir, err = c.ContentDir(ctx)
	}
	if err == nil {
		c.imageDir.CompareAndSwap(nil, &dir)
	}
	return dir, err
}

// ContentDir returns the directory in which containerd keeps the layers of images as they were fetched. It may be on another disk.
func (c *Client) ContentDir(ctx context.Context) (string, error) {
	return c.pluginRoot(ctx, "type==io.containerd.content.v1")
}

func (c *Client) pluginRoot(ctx context.Context, filter string) (string, error) {
	plugins, err := c.IntrospectionService().Plugins(ctx, filter)
	if err != nil {
		return "", fmt.Errorf("cannot query containerd for its image directory: %w", c.MapError(err))
	}
	for _, p := range plugins.Plugins {
		if root := p.Exports["root"]; root != "" {
			return root, nil
		}
	}
	return "", fmt.Errorf("containerd does not report its image directory: %w", ErrNotFound)
}

// UsedSnapshotter returns the snapshotter that a client with this configuration uses. ErrUnavailable: containerd does not answer.
func (c Config) UsedSnapshotter(ctx context.Context) (string, error) {
	once := func(ctx context.Context, _ string) (net.Conn, error) { // containerd's own dialer waits for the socket to appear
		return (&net.Dialer{}).DialContext(ctx, "unix", c.Address)
	}
	containerd, err := client.New(c.Address, client.WithDefaultNamespace(c.Namespace),
		client.WithExtraDialOpts([]grpc.DialOption{grpc.WithContextDialer(once)}))
	if err != nil {
		return "", fmt.Errorf("cannot create a containerd client: %w", err)
	}
	defer func() { _ = containerd.Close() }()
	found, err := listSnapshotters(ctx, containerd)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return found.selectSnapshotter(c.Snapshotter)
}

// snapshotters are the names of containerd's snapshotters.
type snapshotters struct {
	usable []string
	broken []string // with the reason why containerd skipped each
	cri    string   // the one that its CRI plugin uses for a kubelet; "" without the plugin
}

func listSnapshotters(ctx context.Context, containerd *client.Client) (snapshotters, error) {
	var found snapshotters
	response, err := containerd.IntrospectionService().Plugins(ctx, "type=="+string(plugins.SnapshotPlugin))
	if err != nil {
		return found, fmt.Errorf("cannot list containerd's snapshotters: %w", err)
	}
	for _, p := range response.Plugins {
		if p.InitErr == nil {
			found.usable = append(found.usable, p.ID)
		} else {
			found.broken = append(found.broken, p.ID+" ("+OneLine(p.InitErr.Message)+")")
		}
	}
	found.cri, err = criSnapshotter(ctx, containerd, response.Plugins)
	return found, err
}

// selectSnapshotter returns the wanted snapshotter. If none is wanted, it returns the CRI plugin's, else the first that works.
func (s snapshotters) selectSnapshotter(wanted string) (string, error) {
	candidates := slices.Concat([]string{s.cri}, preferredSnapshotters, s.usable)
	if wanted != "" {
		candidates = []string{wanted}
	}
	for _, name := range candidates {
		if slices.Contains(s.usable, name) {
			return name, nil
		}
	}
	text := "containerd has no snapshotter that works on this host"
	if wanted != "" {
		text = fmt.Sprintf("runtime.snapshotter: containerd cannot use %q on this host: set it to one of %s, or leave it empty", wanted, strings.Join(s.usable, ", "))
	}
	if len(s.broken) > 0 {
		text += "; containerd could not load " + strings.Join(s.broken, ", ")
	}
	return "", errors.New(text)
}

// criSnapshotter returns the snapshotter of containerd's CRI plugin, which reports only the snapshotter's directory.
func criSnapshotter(ctx context.Context, containerd *client.Client, all []*introspection.Plugin) (string, error) {
	response, err := callCRI(ctx, containerd, "ImageService/ImageFsInfo", nil)
	for _, fs := range protoFields(response, 1) { // the default one's comes first
		dir := string(protoField(protoField(fs, 2), 1)) // the mount point in the file system's id
		for _, p := range all {
			if filepath.Base(dir) == p.Type+"."+p.ID || (dir != "" && dir == p.Exports["root"]) {
				return p.ID, nil
			}
		}
	}
	return "", err
}
