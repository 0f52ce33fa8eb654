package runtime

import (
	"context"
	"errors"
	"fmt"

	"github.com/containerd/containerd/v2/core/containers"

	"github.com/picketd/picket/runtime/internal/containerd"
	"github.com/picketd/picket/runtime/internal/shim"
)

// containerRuntime returns the shim and the options of a container's runtime handler.
func (b *specBuilder) containerRuntime(ctx context.Context, c ContainerConfig) (containers.RuntimeInfo, error) {
	handler, err := b.client.Handler(ctx, c.RuntimeHandler)
	if err != nil {
		return containers.RuntimeInfo{}, asConfigError(err)
	}
	if c.Pod.hasReaper() && !handler.UsesRuncShim() {
		return containers.RuntimeInfo{}, fmt.Errorf("%w: shareProcessNamespace does not work with a runtime of type %s: remove the field", ErrConfig, handler.Type)
	}
	info, err := handler.RuntimeInfo(b.cgroups.Systemd)
	return info, asConfigError(err)
}

// reaperRuntime returns containerd's default runtime, because a host may have no other.
func (b *specBuilder) reaperRuntime(ctx context.Context) (containers.RuntimeInfo, error) {
	handler, err := b.client.Handler(ctx, "")
	if err != nil {
		return containers.RuntimeInfo{}, err
	}
	info, err := handler.RuntimeInfo(b.cgroups.Systemd)
	return info, asConfigError(err)
}

// CheckDefaultRuntime returns why new containers get runc in place of containerd's default runtime, and the fix; "" if they do not. Each
// call checks again, and the result applies to the next containers. After an error the state is unknown.
func (r *Runtime) CheckDefaultRuntime(ctx context.Context) (problem string, err error) {
	return r.client.CheckDefaultHandler(ctx)
}

func asConfigError(err error) error {
	if errors.Is(err, containerd.ErrHandler) {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return err
}

// canRelease reports whether a created container may run before its runtime starts it.
func (r *Runtime) canRelease(ctx context.Context, key string) bool {
	if cached := r.cache.get(key); cached.podUID != "" {
		return !cached.customRuntime
	}
	record, err := r.client.ContainerService().Get(ctx, key) // a previous agent created it
	return err == nil && shim.CanRelease(record.Runtime)
}
