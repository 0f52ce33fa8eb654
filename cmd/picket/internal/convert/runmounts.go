package convert

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/cli/opts"

	"github.com/picketd/picket/internal/spec/dockerlike"
)

func (l *RunLine) addMountFlags() {
	s := &l.service
	l.add("volume,v", "volumes", listed(&s.Volumes, parseVolume))
	l.add("mount", "volumes", listed(&s.Volumes, parseMount))
	l.add("tmpfs", "tmpfs", listed(&s.Tmpfs, verbatim))
	l.add("shm-size", "shm_size", parsed(&s.ShmSize, parseBytes))
	l.add("device", "devices", listed(&s.Devices, func(value string) (types.DeviceMapping, error) {
		d, err := dockerlike.ParseDevice(value)
		return types.DeviceMapping{Source: d.HostPath, Target: d.ContainerPath, Permissions: d.Access}, err
	}))
}

// volumeOptions are those of -v. compose-go ignores any other, so that "r0" would be writable.
var volumeOptions = slices.Concat(strings.Fields("ro rw z Z nocopy cached delegated consistent"), format.Propagations)

func parseVolume(value string) (types.ServiceVolumeConfig, error) {
	v, err := format.ParseVolume(value)
	options, hasOptions := strings.CutPrefix(value, v.Source+":"+v.Target+":")
	if err != nil || !hasOptions {
		return v, err
	}
	for option := range strings.SplitSeq(options, ",") {
		if !slices.Contains(volumeOptions, option) {
			return v, fmt.Errorf("unknown option %q: use ro, rw or a propagation such as rslave", option)
		}
	}
	return v, nil
}

// relativeSource finds the relative path in a value of --mount, which Docker's parser makes absolute.
var relativeSource = regexp.MustCompile(`(?i)(?:^|,)(?:source|src)=(\.[^,]*)`)

func parseMount(value string) (types.ServiceVolumeConfig, error) {
	var parser opts.MountOpt
	if err := parser.Set(value); err != nil {
		return types.ServiceVolumeConfig{}, err
	}
	m := parser.Value()[0]
	v := types.ServiceVolumeConfig{Type: string(m.Type), Source: m.Source, Target: m.Target, ReadOnly: m.ReadOnly}
	if match := relativeSource.FindStringSubmatch(value); match != nil {
		v.Source = match[1]
	}
	if v.Type == types.VolumeTypeBind {
		v.Bind = &types.ServiceVolumeBind{} // unlike -v, it does not create its source
	}
	if o := m.BindOptions; o != nil {
		v.Bind = &types.ServiceVolumeBind{Propagation: string(o.Propagation), CreateHostPath: types.OptOut(o.CreateMountpoint)}
		switch {
		case o.NonRecursive:
			v.Bind.Recursive = recursionDisabled
		case o.ReadOnlyNonRecursive:
			v.Bind.Recursive = recursionWritable
		case o.ReadOnlyForceRecursive:
			v.Bind.Recursive = recursionReadOnly
		}
	}
	if o := m.VolumeOptions; o != nil {
		v.Volume = &types.ServiceVolumeVolume{NoCopy: o.NoCopy, Subpath: o.Subpath, Labels: o.Labels}
		if o.DriverConfig != nil {
			return v, errors.New(noVolumeDriver)
		}
	}
	if o := m.TmpfsOptions; o != nil {
		v.Tmpfs = &types.ServiceVolumeTmpfs{Size: types.UnitBytes(o.SizeBytes), Mode: uint32(o.Mode)}
	}
	return v, nil
}
