// Package cnisetup recognizes a DaemonSet that installs a CNI plugin, and compares what it needs with the settings of the hosts.
package cnisetup

import (
	"fmt"
	"path"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/podspec"
)

// picketd sets these annotations on the Node of a host that has runtime.cniConf.
const (
	// AnnotationConf is the value of runtime.cniConf.
	AnnotationConf = "picket.io/cni-conf"
	// AnnotationBin has the directories of runtime.cniBin, separated by colons.
	AnnotationBin = "picket.io/cni-bin"
)

// Field is the field that warnings refer to.
const Field = "spec.template.spec.volumes"

const rangesAdvice = "a plugin that takes its addresses from spec.podCIDR, such as Flannel, also needs a ClusterCIDR with the plugin's network " +
	"(see docs/kubernetes.md#connect-pods-across-hosts)"

// Installer is a DaemonSet that can write to the host's CNI directories.
type Installer struct {
	ds              *appsv1.DaemonSet
	confDir, binDir string // one may be empty
}

// Find returns nil unless obj is a DaemonSet that has a writable mount of a directory for CNI configurations or plugins.
func Find(obj any) *Installer {
	ds, ok := obj.(*appsv1.DaemonSet)
	if !ok {
		return nil
	}
	i, pod := Installer{ds: ds}, &ds.Spec.Template.Spec
	for _, v := range pod.Volumes {
		if v.HostPath == nil {
			continue
		}
		switch dir := path.Clean(v.HostPath.Path); {
		case i.confDir == "" && strings.HasSuffix(dir, "/cni/net.d") && isWritable(pod, v.Name):
			i.confDir = dir
		case i.binDir == "" && strings.HasSuffix(dir, "/cni/bin") && isWritable(pod, v.Name):
			i.binDir = dir
		}
	}
	if i.confDir == "" && i.binDir == "" {
		return nil
	}
	return &i
}

func isWritable(pod *corev1.PodSpec, volume string) bool {
	return slices.ContainsFunc(podspec.Containers(pod), func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume && !m.ReadOnly })
	})
}

// Settings returns the keys that a host needs, as an instruction.
func (i *Installer) Settings() string {
	conf := "set runtime.cniConf"
	if i.confDir != "" {
		conf += " to " + i.confDir
	}
	if i.binDir != "" {
		conf += ", make sure that runtime.cniBin lists " + i.binDir + ","
	}
	return conf + " and restart picketd"
}

// IsIgnoredOn reports whether the DaemonSet runs on a host whose pods do not use what it installs.
func (i *Installer) IsIgnoredOn(node *corev1.Node) bool {
	conf, bin := node.Annotations[AnnotationConf], strings.Split(node.Annotations[AnnotationBin], ":")
	usesConf := conf != "" && (i.confDir == "" || path.Clean(conf) == i.confDir || path.Dir(conf) == i.confDir)
	usesBin := i.binDir == "" || slices.ContainsFunc(bin, func(dir string) bool { return path.Clean(dir) == i.binDir })
	return (!usesConf || !usesBin) && daemonset.Place(i.ds, node).ShouldRun
}

// Warnings returns what the fleet lacks. nodes is empty if the fleet is unknown. hasClusterCIDR means that hosts are about to get ranges.
func (i *Installer) Warnings(nodes []*corev1.Node, hasClusterCIDR bool) (warnings []string) {
	var hosts []string
	hasRanges := hasClusterCIDR
	for _, node := range nodes {
		if i.IsIgnoredOn(node) {
			hosts = append(hosts, node.Name)
		}
		hasRanges = hasRanges || node.Spec.PodCIDR != ""
	}
	switch {
	case len(nodes) == 0:
		warnings = append(warnings, "this DaemonSet installs a CNI plugin: on each host, "+i.Settings())
	case len(hosts) > 0:
		warnings = append(warnings, fmt.Sprintf("this DaemonSet installs a CNI plugin that pods would not use: on %s, %s", daemonset.Named(hosts), i.Settings()))
	}
	if !hasRanges {
		warnings = append(warnings, rangesAdvice)
	}
	return warnings
}
