package checkcmd

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/manifest"
)

// noteOpenPorts says that ufw's usual rules do not close a host port, if ufw is enabled on this machine. It is no warning, because the
// manifest is right.
func noteOpenPorts(out io.Writer, files []manifest.CheckedFile) {
	settings, _ := os.ReadFile("/etc/ufw/ufw.conf") // missing without ufw
	if isEnabled, _ := regexp.Match(`(?mi)^ENABLED="?yes`, settings); !isEnabled {
		return
	}
	for _, f := range files {
		for _, obj := range f.File.Objects {
			if ds, ok := obj.(*appsv1.DaemonSet); ok && !ds.Spec.Template.Spec.HostNetwork {
				notePortsOf(out, ds)
			}
		}
	}
}

func notePortsOf(out io.Writer, ds *appsv1.DaemonSet) {
	spec := ds.Spec.Template.Spec
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, port := range c.Ports {
			if port.HostPort == 0 || net.ParseIP(port.HostIP).IsLoopback() {
				continue
			}
			fmt.Fprintf(out, "Note: as with Docker, ufw leaves the host port %d of %s open, even after ufw deny %[1]d. To close it, run on "+
				"each host: ufw route deny out on picket+ to any port %[3]d proto %s\n",
				port.HostPort, ds.Name, port.ContainerPort, cmp.Or(strings.ToLower(string(port.Protocol)), "tcp"))
		}
	}
}
