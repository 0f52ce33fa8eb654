package pod

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	securejoin "github.com/cyphar/filepath-securejoin"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/poddefaults"
	"github.com/picketd/picket/internal/sys/propagation"
	"github.com/picketd/picket/internal/sys/waitfor"
	"github.com/picketd/picket/runtime"
)

// forecast is what a late mount will show when its container starts.
type forecast struct {
	isKnown bool
	isFile  bool
	source  string // the host path that has its contents; "" if it will be empty
}

// kernelDirs are the directories that the runtime fills in a container. Empty stand-ins would break them.
var kernelDirs = []string{"/dev", "/proc", "/sys"}

// lateMounts checks the late mounts, and returns two replacements for them. A stand-in is an empty file or directory, which shows whether
// the image has a matching mount point. A copy is a read-only, private mount of the host path, or the stand-in if the mount will be empty.
func (t *trial) lateMounts(ctx context.Context, env []string) (standIns, copies []runtime.Mount, err error) {
	for _, vm := range t.late {
		f, err := t.forecastOf(ctx, vm, env)
		if err != nil {
			return nil, nil, fmt.Errorf("the mount at %s: %w", vm.MountPath, err)
		}
		if !f.isKnown {
			t.isIncomplete = true
			continue
		}
		m := runtime.Mount{Destination: filepath.Join("/", vm.MountPath)}
		m.Source, err = t.makeStandIn(vm, f.isFile)
		if err != nil {
			return nil, nil, fmt.Errorf("cannot create the files of a trial container: %w", err)
		}
		if !t.isNested(vm) && !isAtOrBelow(m.Destination, kernelDirs) {
			standIns = append(standIns, m)
		}
		if f.source != "" {
			m.Source, m.ReadOnly, m.RecursiveReadOnly = f.source, true, kernelMountsRecursively()
		}
		copies = append(copies, m)
	}
	return standIns, copies, nil
}

// makeStandIn creates an empty file or directory, which is removed with the trial container.
func (t *trial) makeStandIn(vm corev1.VolumeMount, isFile bool) (string, error) {
	index := slices.IndexFunc(t.all, func(other corev1.VolumeMount) bool { return other.MountPath == vm.MountPath })
	path := filepath.Join(t.subPaths(trialName(t.spec.Name), 0), fmt.Sprint("stand-in-", index))
	if isFile {
		return path, createHostPath(path, corev1.HostPathFileOrCreate)
	}
	return path, createHostPath(path, corev1.HostPathDirectoryOrCreate)
}

// forecastOf returns what a late mount will show, or why it will fail.
func (t *trial) forecastOf(ctx context.Context, vm corev1.VolumeMount, env []string) (forecast, error) {
	sub, err := subPath(vm, env)
	if err == nil {
		err = checkRecursiveReadOnly(vm)
	}
	if err != nil {
		return forecast{}, err
	}
	volume := t.byName(vm.Name)
	if volume.HostPath == nil {
		isWritten := t.earlierWrites(func(v *corev1.Volume) bool { return v == volume })
		return forecast{isKnown: volume.EmptyDir != nil && !isWritten && !mountsLate(t.pod, t.spec.Name, vm)}, nil
	}
	if t.hostMayChange() {
		return forecast{}, nil
	}
	defer waitfor.Step(ctx, volumeSubject(volume))()
	f, err := t.forecastHostPath(volume.HostPath, sub)
	if err != nil {
		return f, configError("%w", redactPath(vm.SubPathExpr, err))
	}
	if t.spec.Image == poddefaults.HostImage { // its mounts do not propagate
		return f, nil
	}
	if err := propagation.Check(nearestExisting(volume.HostPath.Path), mountPropagation(vm.MountPropagation)); err != nil {
		return f, configError("%w", err)
	}
	return f, nil
}

// forecastHostPath is forecastOf for a hostPath volume that no earlier container changes.
func (t *trial) forecastHostPath(volume *corev1.HostPathVolumeSource, sub string) (f forecast, err error) {
	path := volume.Path
	if sub != "" {
		path, err = securejoin.SecureJoin(volume.Path, resolveOnHost(volume.Path, sub))
		if err != nil {
			return forecast{}, nil //nolint:nilerr // the old pod may still repair the volume
		}
	}
	info, err := os.Stat(path)
	isMissing := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
	switch {
	case err == nil && sub == "":
		return forecast{isKnown: true, isFile: !info.IsDir(), source: path}, nil
	case !isMissing || isAtOrBelow(path, t.oldPodWrites): // a subPath gets no copy, because the old pod could redirect it with a link
		return forecast{}, nil
	}
	return forecast{isKnown: true, isFile: hostPathType(volume) == corev1.HostPathFileOrCreate}, checkCreatable(path)
}
