package runtimetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/picketd/picket/runtime"
)

// Fake is an in-memory runtime for tests of its callers. It records each mutating call as text with the container's name and attempt
// ("create web-0"). SetFail and SetHang inject faults by that text. It is safe for concurrent use.
type Fake struct {
	names        sync.Map // see nameOf
	healthChecks sync.Map // by image
	keptLayers   sync.Map // see Layers

	mu          sync.Mutex
	calls       []string
	at          []time.Time
	containers  map[string]*runtime.ContainerStatus
	configs     map[string]runtime.ContainerConfig
	pods        map[string]runtime.PodConfig
	images      []runtime.ImageRequest
	fail        map[string]error
	hang        map[string]bool
	ignoresStop map[string]bool
	silent      map[string]bool
	exec        func(id string, e runtime.ExecConfig) (int, error)
	send        func(runtime.Event)
	onStart     func(runtime.ContainerConfig)
	collection  runtime.ImageCollection
	refused     string
	layers      map[string]int64
	blobs       map[string]runtime.ImageBlob
	down        bool
	subscribers map[*subscriber]bool
	counters    map[*sentCounter]bool
	tags        *Tags             // nil: see UseTags
	present     map[string]string // digests by reference, and by themselves
	archived    map[string]bool   // of the references in present, those from imagesDir

	// MissingControllers is returned by SetUpPod. Set it before the first call.
	MissingControllers []string
	// Unsent is returned by AwaitUnsent. Set it before the first call.
	Unsent int
}

// NewFake returns a connected fake without containers.
func NewFake() *Fake {
	return &Fake{
		containers: map[string]*runtime.ContainerStatus{}, configs: map[string]runtime.ContainerConfig{}, pods: map[string]runtime.PodConfig{},
		fail: map[string]error{}, hang: map[string]bool{}, ignoresStop: map[string]bool{}, silent: map[string]bool{}, subscribers: map[*subscriber]bool{},
		send: func(runtime.Event) {}, layers: map[string]int64{}, blobs: map[string]runtime.ImageBlob{},
	}
}

// nameOf returns "<name>-<attempt>" for the ID of a container that the fake has ever seen. Other text is returned as it is.
func (f *Fake) nameOf(id string) string {
	if name, ok := f.names.Load(id); ok {
		return fmt.Sprint(name)
	}
	return id
}

func (f *Fake) rememberName(id, name string, attempt int) {
	f.names.Store(id, fmt.Sprint(name, "-", attempt))
}

// recordCall records a call and returns the fault that is configured for it.
func (f *Fake) recordCall(ctx context.Context, format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	f.mu.Lock()
	f.calls = append(f.calls, text)
	f.at = append(f.at, time.Now())
	f.mu.Unlock()
	return f.injectFault(ctx, text)
}

func (f *Fake) injectFault(ctx context.Context, text string) error {
	f.mu.Lock()
	var err error
	hang := false
	for prefix, e := range f.fail {
		if strings.HasPrefix(text, prefix) {
			err = e
		}
	}
	for prefix := range f.hang {
		hang = hang || strings.HasPrefix(text, prefix)
	}
	if f.down {
		err = runtime.ErrUnavailable
	}
	f.mu.Unlock()
	if hang {
		<-ctx.Done()
		return ctx.Err()
	}
	return err
}

func (f *Fake) EnsureImage(ctx context.Context, r runtime.ImageRequest) (runtime.Image, error) {
	f.mu.Lock()
	f.images = append(f.images, r)
	f.mu.Unlock()
	if err := f.recordCall(ctx, "image %s", r.Ref); err != nil {
		return runtime.Image{}, err
	}
	if f.tags != nil {
		return f.ensureTagged(r)
	}
	return runtime.Image{Ref: "docker.io/library/" + r.Ref, Digest: "sha256:1", ID: r.Ref + "@sha256:1"}, nil
}

func (f *Fake) MountImage(ctx context.Context, _, ref, _ string) error {
	return f.recordCall(ctx, "mount image %s", ref)
}

// ImageHealthCheck returns the check that SetHealthCheck has given to the image.
func (f *Fake) ImageHealthCheck(_ context.Context, ref string) (runtime.HealthCheck, error) {
	check, _ := f.healthChecks.Load(ref)
	found, _ := check.(runtime.HealthCheck)
	return found, nil
}

// SetHealthCheck gives an image a HEALTHCHECK. ref is a reference that EnsureImage returns.
func (f *Fake) SetHealthCheck(ref string, check runtime.HealthCheck) {
	f.healthChecks.Store(ref, check)
}

// RemoveLayers removes the groups that match from the result of Layers.
func (f *Fake) RemoveLayers(_ context.Context, matches func(name string) bool) error {
	for _, name := range f.Layers() {
		if matches(name) {
			f.keptLayers.Delete(name)
		}
	}
	return nil
}

// Layers returns the groups of layers that containers have had, and that were not removed.
func (f *Fake) Layers() (names []string) {
	for name := range f.keptLayers.Range {
		names = append(names, name.(string))
	}
	return names
}

func (f *Fake) SetUpPod(ctx context.Context, p runtime.PodConfig) (runtime.PodStatus, error) {
	text := "setup"
	if len(p.Ports) > 0 {
		text = "setup with ports"
	}
	if err := f.recordCall(ctx, "%s", text); err != nil {
		return runtime.PodStatus{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, attached := f.pods[p.UID]; !attached && !p.HostNetwork && f.fail["network"] != nil {
		return runtime.PodStatus{}, fmt.Errorf("%w: %w", runtime.ErrNetworkNotReady, f.fail["network"])
	}
	for uid, other := range f.pods {
		for _, port := range p.Ports {
			if uid != p.UID && slices.ContainsFunc(other.Ports, func(o runtime.PortMapping) bool { return o.HostPort == port.HostPort }) {
				return runtime.PodStatus{}, fmt.Errorf("host port %d is taken by pod %s/%s", port.HostPort, other.Namespace, other.Name)
			}
		}
	}
	if known, ok := f.pods[p.UID]; ok && len(p.Ports) == 0 {
		p.Ports = known.Ports // what was published stays
	}
	f.pods[p.UID] = p
	return runtime.PodStatus{UID: p.UID, IPs: []string{"10.88.0.2"}, MissingControllers: f.MissingControllers}, nil
}

// UnpublishPorts releases a pod's host ports.
func (f *Fake) UnpublishPorts(ctx context.Context, p runtime.PodConfig) error {
	if err := f.recordCall(ctx, "unpublish"); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if known, ok := f.pods[p.UID]; ok {
		known.Ports = nil
		f.pods[p.UID] = known
	}
	return nil
}

// AwaitUnsent returns Unsent, and the fault that is configured for it ("await unsent").
func (f *Fake) AwaitUnsent(ctx context.Context, _ string) (int, error) {
	err := f.injectFault(ctx, "await unsent")
	if errors.Is(err, runtime.ErrUnavailable) {
		err = nil // the wait does not need containerd
	}
	return f.Unsent, err
}

func (f *Fake) TearDownPod(ctx context.Context, p runtime.PodConfig) error {
	if err := f.recordCall(ctx, "teardown"); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.pods, p.UID)
	return nil
}

func (f *Fake) CreateContainer(ctx context.Context, c runtime.ContainerConfig) error {
	f.rememberName(c.ID, c.Name, c.Attempt)
	if err := f.recordCall(ctx, "create %s", f.nameOf(c.ID)); err != nil {
		return err
	}
	f.mu.Lock()
	f.configs[c.ID] = c
	f.mu.Unlock()
	if c.Layers != "" {
		f.keptLayers.Store(c.Layers, true)
	}
	f.Add(runtime.ContainerStatus{
		ID: c.ID, PodUID: c.Pod.UID, Name: c.Name, Attempt: c.Attempt, Labels: c.Labels, ImageRef: c.Image,
		State: runtime.ContainerCreated, CreatedAt: time.Now(),
	})
	return nil
}

// LabelContainer sets labels of a container. An empty value removes a label.
func (f *Fake) LabelContainer(ctx context.Context, id string, labels map[string]string) error {
	if err := f.recordCall(ctx, "label %s", f.nameOf(id)); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	c, ok := f.containers[id]
	if !ok {
		return runtime.ErrNotFound
	}
	merged := map[string]string{}
	maps.Copy(merged, c.Labels)
	maps.Copy(merged, labels)
	maps.DeleteFunc(merged, func(_, value string) bool { return value == "" })
	c.Labels = merged
	return nil
}

func (f *Fake) StartContainer(ctx context.Context, id string) error {
	if err := f.recordCall(ctx, "start %s", f.nameOf(id)); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	c, ok := f.containers[id]
	if !ok {
		return runtime.ErrNotFound
	}
	c.State, c.StartedAt = runtime.ContainerRunning, time.Now()
	if f.onStart != nil {
		f.onStart(f.configs[id])
	}
	return nil
}

// SignalContainer makes the container exit with 143, or 137 for SIGKILL. After SetDeaf only SIGKILL has an effect.
func (f *Fake) SignalContainer(ctx context.Context, id, signal string) error {
	if err := f.recordCall(ctx, "signal %s %s", f.nameOf(id), signal); err != nil {
		return err
	}
	f.mu.Lock()
	c, ok := f.containers[id]
	runs := ok && c.State == runtime.ContainerRunning
	ignoresStop := f.ignoresStop[f.nameOf(id)]
	f.mu.Unlock()
	switch {
	case !runs:
		return runtime.ErrNotFound
	case signal == "SIGKILL":
		f.Exit(id, 137)
	case !ignoresStop:
		f.Exit(id, 143)
	}
	return nil
}

func (f *Fake) RemoveContainer(ctx context.Context, id string) error {
	if err := f.recordCall(ctx, "remove %s", f.nameOf(id)); err != nil {
		return err
	}
	f.Forget(id)
	return nil
}

func (f *Fake) ContainerStatus(ctx context.Context, id string) (runtime.ContainerStatus, error) {
	if err := f.recordCall(ctx, "status %s", f.nameOf(id)); err != nil {
		return runtime.ContainerStatus{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	c, ok := f.containers[id]
	switch {
	case !ok:
		return runtime.ContainerStatus{}, runtime.ErrNotFound
	case f.silent[f.nameOf(id)]:
		return runtime.ContainerStatus{}, runtime.ErrUnavailable
	}
	return *c, nil
}

func (f *Fake) Exec(ctx context.Context, id string, e runtime.ExecConfig) (int, error) {
	if e.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, e.Timeout)
		defer cancel()
	}
	if err := f.injectFault(ctx, "exec "+f.nameOf(id)); err != nil {
		return 0, err
	}
	f.mu.Lock()
	exec := f.exec
	f.mu.Unlock()
	if exec == nil {
		return 0, nil
	}
	return exec(id, e)
}

// Attach blocks without output until ctx is done.
func (f *Fake) Attach(ctx context.Context, id string, _ runtime.AttachConfig) error {
	if err := f.injectFault(ctx, "attach "+f.nameOf(id)); err != nil {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

// Dial always fails.
func (f *Fake) Dial(ctx context.Context, _ runtime.PodConfig, port uint16) (net.Conn, error) {
	if err := f.injectFault(ctx, "dial"); err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("nothing listens on port %d", port)
}

// AllUsage returns the Stats of those containers that run.
func (f *Fake) AllUsage(ctx context.Context, ids []string) (map[string]runtime.Usage, error) {
	all := map[string]runtime.Usage{}
	for _, id := range ids {
		s, err := f.Stats(ctx, id)
		switch {
		case err == nil:
			all[id] = runtime.Usage{Stats: s}
		case !errors.Is(err, runtime.ErrNotFound):
			return all, err
		}
	}
	return all, nil
}

// Traffic reports 1 MiB in each direction for each pod.
func (f *Fake) Traffic(podUIDs []string) map[string][]runtime.Interface {
	all := map[string][]runtime.Interface{}
	for _, uid := range podUIDs {
		all[uid] = []runtime.Interface{{Name: "eth0", ReceivedBytes: 1 << 20, SentBytes: 1 << 20}}
	}
	return all
}

// Stats reports half a core and 1 MiB of memory for a running container.
func (f *Fake) Stats(ctx context.Context, id string) (runtime.Stats, error) {
	if err := f.injectFault(ctx, "stats "+f.nameOf(id)); err != nil {
		return runtime.Stats{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	c, ok := f.containers[id]
	if !ok || c.State != runtime.ContainerRunning {
		return runtime.Stats{}, runtime.ErrNotFound
	}
	now := time.Now()
	return runtime.Stats{At: now, CPUUsage: now.Sub(c.StartedAt) / 2, MemoryWorking: 1 << 20}, nil
}

func (f *Fake) Containers(ctx context.Context) ([]runtime.ContainerStatus, error) {
	if err := f.injectFault(ctx, "containers"); err != nil {
		return nil, err
	}
	return f.List(), nil
}

func (f *Fake) PodUIDs(ctx context.Context) ([]string, error) {
	if err := f.injectFault(ctx, "pods"); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Sorted(maps.Keys(f.pods)), nil
}

func (f *Fake) Version(ctx context.Context) (string, error) {
	return "1.6.20", f.injectFault(ctx, "version")
}

func (f *Fake) ImportImages(ctx context.Context) error { return f.injectFault(ctx, "import") }

// ImageTraffic reports no traffic.
func (f *Fake) ImageTraffic() (peers, registries int64) { return 0, 0 }

// SetImageBlob adds a blob for OpenImageBlob.
func (f *Fake) SetImageBlob(digest, content, repository string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.blobs[digest] = runtime.ImageBlob{ReaderAt: strings.NewReader(content), Closer: io.NopCloser(nil), Size: int64(len(content)), Repositories: []string{repository}}
}

// OpenImageBlob opens a blob that SetImageBlob added.
func (f *Fake) OpenImageBlob(_ context.Context, digest string) (*runtime.ImageBlob, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	b, ok := f.blobs[digest]
	if !ok {
		return nil, runtime.ErrNotFound
	}
	return &b, nil
}

// ImagesReceived reports two images from a registry: the image of all containers, and an unused image.
func (f *Fake) ImagesReceived() []runtime.ReceivedImage {
	return []runtime.ReceivedImage{
		{Name: "busybox", Digest: "sha256:1", FromRegistries: 1 << 20}, {Name: "old", Digest: "sha256:old", FromRegistries: 1 << 20},
	}
}

// ImageUsage reports one image of 1 MiB.
func (f *Fake) ImageUsage() (count int, bytes int64) { return 1, 1 << 20 }

// LayerUsage returns the value set by SetLayer, or 0.
func (f *Fake) LayerUsage(ctx context.Context, id string) (int64, error) {
	if err := f.injectFault(ctx, "usage "+f.nameOf(id)); err != nil {
		return 0, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.layers[f.nameOf(id)], nil
}

// ImageStore returns an empty path.
func (f *Fake) ImageStore(ctx context.Context) (string, error) {
	return "", f.injectFault(ctx, "store")
}

// ImageRoomWanted returns a channel that never signals.
func (f *Fake) ImageRoomWanted() <-chan struct{} { return nil }

// NetworkNotReady returns the error that SetFail has set for "network".
func (f *Fake) NetworkNotReady() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.fail["network"]
}

// NetworkRefused returns the value set by SetNetworkRefused.
func (f *Fake) NetworkRefused() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.refused
}

// NetworkRefusalChanges returns nil: the fake has no firewall.
func (f *Fake) NetworkRefusalChanges() <-chan struct{} { return nil }

// TakePassedRules returns nil: the fake has no firewall.
func (f *Fake) TakePassedRules() []string { return nil }

// PodRangeStatus returns the zero value: the fake has no bridge.
func (f *Fake) PodRangeStatus() runtime.PodRangeStatus { return runtime.PodRangeStatus{} }

// BasicUsage is AllUsage.
func (f *Fake) BasicUsage(ctx context.Context, ids []string) (map[string]runtime.Usage, error) {
	return f.AllUsage(ctx, ids)
}

// CheckDefaultRuntime returns the failure that is set for "default runtime" as the problem.
func (f *Fake) CheckDefaultRuntime(ctx context.Context) (problem string, err error) {
	if err = f.injectFault(ctx, "default runtime"); err == nil || errors.Is(err, runtime.ErrUnavailable) || ctx.Err() != nil {
		return "", err
	}
	return err.Error(), nil
}

// CollectImages returns the value set by SetCollection.
func (f *Fake) CollectImages(ctx context.Context, pinned []string) (runtime.ImageCollection, error) {
	if err := f.recordCall(ctx, "collect images but %s", strings.Join(pinned, " ")); err != nil {
		return runtime.ImageCollection{}, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.collection, nil
}

// Close does nothing.
func (f *Fake) Close() error { return nil }

// FlushLog only returns the fault that is configured for it ("flush web-0").
func (f *Fake) FlushLog(ctx context.Context, id string) error {
	return f.injectFault(ctx, "flush "+f.nameOf(id))
}
