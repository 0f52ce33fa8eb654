// Package dockerlike has the annotations of a pod for the settings of Docker that Kubernetes has no field for.
package dockerlike

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

const (
	// AnnotationDevices lists the host's devices that the containers get, in the form of Device.String and separated by commas.
	AnnotationDevices = "picket.io/devices"
	// AnnotationCgroupNamespace selects the containers' cgroup namespace. HostNamespace is the only value.
	AnnotationCgroupNamespace = "picket.io/cgroup-namespace"
	// AnnotationTmpfs lists emptyDir volumes in memory, separated by commas. Each start of a container gets an empty tmpfs in their place.
	AnnotationTmpfs = "picket.io/tmpfs"
	// AnnotationMustExist lists hostPath volumes without a type, separated by commas. Their paths can be of any kind, and are not created.
	AnnotationMustExist = "picket.io/must-exist"

	HostNamespace = "Host"

	allAccess = "rwm"
)

var (
	// Privileges are the annotations that give access to the host.
	Privileges = []string{AnnotationDevices, AnnotationCgroupNamespace}
	// Restrictions are the annotations that a host must not ignore, as releases up to 1.4.0 do.
	Restrictions = []string{AnnotationUlimits, AnnotationPidsLimit, AnnotationWithoutSubmounts}
	// OfLevel13 are the annotations that releases up to 1.4.0 do not know.
	OfLevel13 = slices.Concat([]string{AnnotationDefaults, AnnotationHealthCheck}, Restrictions)
	// Annotations are those that only the conversion sets, and that cannot change on a pod: all but AnnotationPodAPI.
	Annotations = slices.Concat([]string{AnnotationTmpfs, AnnotationMustExist}, Privileges, OfLevel13)
)

// Differing returns the annotations of this package that differ between two pods. An empty value differs from none.
func Differing(a, b map[string]string) (keys []string) {
	for _, key := range Annotations {
		first, inFirst := a[key]
		second, inSecond := b[key]
		if inFirst != inSecond || first != second {
			keys = append(keys, key)
		}
	}
	return keys
}

// Device is a device of the host, or a directory of devices.
type Device struct {
	HostPath, ContainerPath string
	// Access has the letters r (read), w (write) and m (mknod).
	Access string
}

// ParseDevice parses HOST[:CONTAINER][:ACCESS], as docker run --device does.
func ParseDevice(text string) (Device, error) {
	parts := strings.Split(text, ":")
	d := Device{HostPath: parts[0], ContainerPath: parts[0], Access: allAccess}
	rest := parts[1:]
	if len(rest) > 0 && path.IsAbs(rest[0]) {
		d.ContainerPath, rest = rest[0], rest[1:]
	}
	if len(rest) > 0 {
		d.Access, rest = rest[0], rest[1:]
	}
	isPath := path.IsAbs(d.HostPath) && !strings.Contains(text, ",")
	isAccess := d.Access != "" && strings.Trim(d.Access, allAccess) == ""
	if !isPath || !isAccess || len(rest) > 0 {
		return d, fmt.Errorf("%q is not a device: write /dev/NAME, /dev/NAME:/PATH or /dev/NAME:/PATH:rw", text)
	}
	return d, nil
}

// String returns the shortest text for ParseDevice.
func (d Device) String() string {
	text := d.HostPath
	if d.ContainerPath != d.HostPath {
		text += ":" + d.ContainerPath
	}
	if d.Access != allAccess {
		text += ":" + d.Access
	}
	return text
}

// Devices returns the devices in a pod's annotations.
func Devices(annotations map[string]string) (devices []Device, err error) {
	for _, text := range itemsOf(annotations, AnnotationDevices) {
		d, err := ParseDevice(text)
		if err != nil {
			return nil, err
		}
		devices = append(devices, d)
	}
	return devices, nil
}

// HasHostCgroupNamespace reports whether a pod with these annotations uses the host's cgroup namespace.
func HasHostCgroupNamespace(annotations map[string]string) bool {
	return strings.EqualFold(annotations[AnnotationCgroupNamespace], HostNamespace)
}

// TmpfsVolumes returns the names in AnnotationTmpfs.
func TmpfsVolumes(annotations map[string]string) []string {
	return itemsOf(annotations, AnnotationTmpfs)
}

// VolumesThatMustExist returns the names in AnnotationMustExist.
func VolumesThatMustExist(annotations map[string]string) []string {
	return itemsOf(annotations, AnnotationMustExist)
}

// Add appends an item to the list in an annotation, unless the list has it.
func Add(annotations map[string]string, key, item string) {
	if items := itemsOf(annotations, key); !slices.Contains(items, item) {
		annotations[key] = strings.Join(append(items, item), ",")
	}
}

func itemsOf(annotations map[string]string, key string) (items []string) {
	list, given := annotations[key]
	if !given {
		return nil
	}
	for item := range strings.SplitSeq(list, ",") {
		items = append(items, strings.TrimSpace(item))
	}
	return items
}
