package convert

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/internal/spec/dockerlike"
)

func (c *converter) convertMounts() {
	s := c.service
	if err := mountCount.check(len(s.Volumes) + len(s.Tmpfs) + len(s.Devices) + len(s.Configs) + len(s.Secrets)); err != nil {
		c.refuse("volumes", "%v", err)
		return
	}
	for _, v := range s.Volumes {
		c.convertVolume(v)
	}
	for _, text := range s.Tmpfs {
		c.convertTmpfs(text)
	}
	if s.ShmSize > 0 {
		c.mountMemory(corev1.VolumeMount{MountPath: "/dev/shm"}, types.ServiceVolumeTmpfs{Size: s.ShmSize}, false)
	}
	for _, d := range s.Devices {
		c.convertDevice(d)
	}
	for _, ref := range s.Configs {
		c.mountDeclared("configs", types.FileReferenceConfig(ref), types.FileObjectConfig(c.project.Configs[ref.Source]))
	}
	for _, ref := range s.Secrets {
		c.mountDeclared("secrets", types.FileReferenceConfig(ref), types.FileObjectConfig(c.project.Secrets[ref.Source]))
	}
}

func (c *converter) convertDevice(mapping types.DeviceMapping) {
	text := mapping.Source + ":" + cmp.Or(mapping.Target, mapping.Source) + ":" + cmp.Or(mapping.Permissions, "rwm")
	switch d, err := dockerlike.ParseDevice(text); {
	case err != nil:
		c.refuse("devices", "%v", err)
	case !c.service.Privileged:
		dockerlike.Add(c.template.Annotations, dockerlike.AnnotationDevices, d.String())
	case d.HostPath != d.ContainerPath: // a privileged container has the host's devices
		c.mountHostPath(corev1.VolumeMount{MountPath: d.ContainerPath}, d.HostPath, corev1.HostPathUnset, true)
	default:
		c.note("a privileged container has all devices of its host, so it also starts on a host that lacks %s", d.HostPath)
	}
}

func (c *converter) convertVolume(v types.ServiceVolumeConfig) {
	mount := corev1.VolumeMount{MountPath: path.Clean(v.Target), ReadOnly: v.ReadOnly}
	c.warnOfIdentity("volumes", "the mount at "+mount.MountPath, v.Source)
	switch {
	case !path.IsAbs(v.Target):
		c.refuse("volumes", "the path %q in the container must be absolute; write SOURCE:/PATH", v.Target)
	case v.Type == types.VolumeTypeTmpfs:
		c.mountMemory(mount, ptr.Deref(v.Tmpfs, types.ServiceVolumeTmpfs{}), false)
	case v.Type == types.VolumeTypeVolume:
		mount.SubPath = ptr.Deref(v.Volume, types.ServiceVolumeVolume{}).Subpath
		c.mountNamed(mount, v.Source)
	case v.Type != types.VolumeTypeBind:
		c.refuse("volumes", "the type %s is not supported; use bind, volume or tmpfs", v.Type)
	case strings.HasPrefix(v.Source, "~"):
		c.refuse("volumes", "for %s, write an absolute path of the hosts, or a relative path to a file that the fleet distributes", v.Source)
	case path.IsAbs(v.Source):
		c.mountBind(mount, path.Clean(v.Source), ptr.Deref(v.Bind, types.ServiceVolumeBind{CreateHostPath: true}))
	default:
		c.mountRelative(mount, v.Source)
	}
}

// aroundDockerRoot matches the paths that Docker mounts with rslave by default, because they contain its own mounts.
var aroundDockerRoot = regexp.MustCompile(`^/(var(/lib(/docker(/.*)?)?)?)?$`)

func (c *converter) mountBind(mount corev1.VolumeMount, source string, options types.ServiceVolumeBind) {
	switch p := options.Propagation; {
	case p != "" && !slices.Contains(format.Propagations, p):
		c.refuse("volumes", "unknown propagation %q; use one of: %s", p, strings.Join(format.Propagations, ", "))
	case strings.HasSuffix(p, "slave"), p == "" && aroundDockerRoot.MatchString(source):
		mount.MountPropagation = new(corev1.MountPropagationHostToContainer)
	case strings.HasSuffix(p, "shared") && !c.service.Privileged:
		c.refuse("volumes", "the propagation %s is not supported. Use rslave, with which the container sees the host's new mounts, but cannot add any", p)
	case strings.HasSuffix(p, "shared"):
		mount.MountPropagation = new(corev1.MountPropagationBidirectional)
	}
	if options.SELinux != "" {
		c.warn("%s: picket does not relabel %s; on hosts with SELinux, label it with chcon -t container_file_t", c.spell("volumes"), source)
	}
	c.convertRecursion(&mount, options)
	kind, mustExist := corev1.HostPathUnset, !bool(options.CreateHostPath)
	switch {
	case path.Base(source) == "docker.sock":
		kind = corev1.HostPathSocket // a directory in its place would keep Docker from starting
		c.warn("%s: the pod needs Docker on every host, and %s shows only Docker's containers, not pods. When dockerd creates a new socket, "+
			"the pod keeps the old one until it restarts", c.spell("volumes"), source)
	case path.Ext(source) == ".sock":
		if !mustExist {
			c.warn("%s: a host that lacks %s gets a directory in its place. Select only the hosts that have the socket", c.spell("volumes"), source)
		}
	case strings.HasPrefix(source, "/var/lib/docker/containers"):
		c.warn("%s: %s has only the logs of Docker's containers; those of pods are in /var/log/pods", c.spell("volumes"), source)
	default:
		kind = c.kindOfProjectFile(source, mount.ReadOnly)
	}
	c.mountHostPath(mount, source, kind, mustExist)
}

// The values of bind-recursive. The fourth, "enabled", is the default.
const (
	recursionDisabled = "disabled"
	recursionWritable = "writable"
	recursionReadOnly = "readonly"
)

// convertRecursion sets what happens to the file systems that the host has mounted below the source.
func (c *converter) convertRecursion(mount *corev1.VolumeMount, options types.ServiceVolumeBind) {
	switch recursion := options.Recursive; {
	case recursion == recursionDisabled:
		dockerlike.Add(c.template.Annotations, dockerlike.AnnotationWithoutSubmounts, mount.MountPath)
	case recursion != recursionWritable && recursion != recursionReadOnly:
	case !mount.ReadOnly:
		c.refuse("volumes", "recursive=%s needs a read-only mount; remove it, or make %s read-only", recursion, mount.MountPath)
	case recursion == recursionWritable:
		mount.RecursiveReadOnly = new(corev1.RecursiveReadOnlyDisabled)
	case mount.MountPropagation != nil:
		c.refuse("volumes", "recursive=%s needs the propagation rprivate, because new mounts below %s would be writable", recursion, mount.MountPath)
	default:
		mount.RecursiveReadOnly = new(corev1.RecursiveReadOnlyEnabled)
	}
}

// kindOfProjectFile warns about a path such as $PWD/agent.conf. With its kind, a host that lacks the path reports that, and does not
// mount an empty directory.
func (c *converter) kindOfProjectFile(source string, readOnly bool) corev1.HostPathType {
	dir, _ := filepath.Abs(c.project.WorkingDir) // without a working directory, no path is in it
	relative, inside := strings.CutPrefix(source+"/", filepath.ToSlash(dir)+"/")
	if dir == "" || !inside {
		return corev1.HostPathUnset
	}
	advice := "To distribute it from here, write ./" + strings.TrimSuffix(relative, "/") + ":PATH"
	if !readOnly {
		advice += ". For data that the daemon writes, use a named volume"
	}
	info, err := os.Stat(source)
	if err != nil || relative == "" {
		c.warn("%s: %s is a path on each host, and is not copied from this machine. %s", c.spell("volumes"), source, advice)
		return corev1.HostPathUnset
	}
	c.warn("%s: %s must exist on every host. %s", c.spell("volumes"), source, advice)
	if info.IsDir() {
		return corev1.HostPathDirectory
	} else if info.Mode().IsRegular() {
		return corev1.HostPathFile
	}
	return corev1.HostPathUnset
}

// mountNamed mounts the directory of a named or anonymous volume. It has the name that Docker gives the volume.
func (c *converter) mountNamed(mount corev1.VolumeMount, key string) {
	declared := c.project.Volumes[key]
	c.reportDeclared(declaredVolume, "volumes", key, declared)
	if len(declared.DriverOpts) > 0 || (declared.Driver != "" && declared.Driver != "local") {
		c.refuse("volumes", "%s: %s", key, noVolumeDriver)
	}
	name := cmp.Or(declared.Name, key, c.name+"-"+dnsLabel(mount.MountPath))
	if strings.Contains(name, "/") {
		c.refuse("volumes", "%s is not the name of a volume; for a file of this machine, write ./%[1]s", name)
	} else if info, err := os.Stat(c.localPath(key)); err == nil && info.Mode().IsRegular() {
		c.warn("%s: %s is the name of a volume. To mount the file, write ./%[2]s", c.spell("volumes"), key)
	}
	dir := path.Join(wellknown.NamedVolumesDir, name)
	c.mount(mount, name, corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir, Type: new(corev1.HostPathDirectoryOrCreate)}})
}

// mountHostPath mounts a path of each host. With a kind, the path must always exist.
func (c *converter) mountHostPath(mount corev1.VolumeMount, source string, kind corev1.HostPathType, mustExist bool) {
	volume := &corev1.HostPathVolumeSource{Path: source}
	if kind != corev1.HostPathUnset {
		volume.Type = &kind
	}
	name := c.mount(mount, source, corev1.VolumeSource{HostPath: volume})
	if mustExist && kind == corev1.HostPathUnset {
		dockerlike.Add(c.template.Annotations, dockerlike.AnnotationMustExist, name)
	}
}

// convertTmpfs converts a value such as /run:size=64m,mode=1777.
func (c *converter) convertTmpfs(text string) {
	target, list, _ := strings.Cut(text, ":")
	mount, options, executable := corev1.VolumeMount{MountPath: target}, types.ServiceVolumeTmpfs{}, false
	for _, option := range strings.FieldsFunc(list, func(r rune) bool { return r == ',' }) {
		var err error
		switch name, value, _ := strings.Cut(option, "="); name {
		case "rw", "noexec", "nosuid", "nodev":
		case "ro":
			mount.ReadOnly = true
		case "exec":
			executable = true
		case "size":
			options.Size, err = parseBytes(value)
		case "mode":
			var mode uint64
			mode, err = strconv.ParseUint(value, 8, 12)
			options.Mode = uint32(mode)
		default:
			err = fmt.Errorf("remove %s; the options are size, mode, ro and exec", option)
		}
		if err != nil {
			c.refuse("tmpfs", "%s: %v", target, err)
		}
	}
	c.mountMemory(mount, options, executable)
}

func (c *converter) mountMemory(mount corev1.VolumeMount, options types.ServiceVolumeTmpfs, executable bool) {
	volume := &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}
	if options.Size > 0 {
		volume.SizeLimit = resource.NewQuantity(int64(options.Size), resource.BinarySI)
	}
	if options.Mode != 0 {
		volume.Mode = new(int32(options.Mode))
	}
	if !executable {
		mount.BindMountOptions = []string{"noexec", "nosuid", "nodev"}
	}
	name := c.mount(mount, mount.MountPath, corev1.VolumeSource{EmptyDir: volume})
	if c.isOnHost() {
		c.note("%s keeps its files when the program restarts, and a tmpfs of Docker does not. Remove stale files in a shell command", mount.MountPath)
		return
	}
	dockerlike.Add(c.template.Annotations, dockerlike.AnnotationTmpfs, name)
}

// mount adds a mount, and its volume unless the pod has it. It returns the name of the volume, which it derives from subject.
func (c *converter) mount(mount corev1.VolumeMount, subject string, source corev1.VolumeSource) string {
	i := slices.IndexFunc(c.pod.Volumes, func(v corev1.Volume) bool { return source.EmptyDir == nil && reflect.DeepEqual(v.VolumeSource, source) })
	if i < 0 {
		name := unusedName(cmp.Or(dnsLabel(subject), "root"), c.volumeNames.Has)
		c.volumeNames.Insert(name)
		i, c.pod.Volumes = len(c.pod.Volumes), append(c.pod.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	mount.Name = c.pod.Volumes[i].Name
	c.container.VolumeMounts = append(c.container.VolumeMounts, mount)
	return mount.Name
}

func unusedName(wanted string, isUsed func(string) bool) string {
	name := wanted
	for n := 2; isUsed(name); n++ {
		name = fmt.Sprint(wanted, "-", n)
	}
	return name
}
