//go:build packages

package packaging

import (
	"testing"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// Network managers leave picket's interfaces alone, although their configuration matches all interfaces.
func TestNetworkManagers(t *testing.T) {
	t.Parallel()
	debian, err := runtimetest.DebianDir()
	if err != nil {
		t.Fatal(err)
	}
	site := newSite(t, onlyIPv4)
	host := labtest.BootContainer(t, site.files, labtest.Disk{Prepare: `cp -an ` + debian + `/usr/. usr; cp -an ` + debian + `/lib/. usr/lib
		printf '[Match]\nName=*\n[Network]\nDHCP=ipv4\n' >etc/systemd/network/50-all.network
		mkdir -p etc/NetworkManager/conf.d
		printf '[main]\ndns=none\n[device]\nmatch-device=*\nmanaged=1\n[connectivity]\nenabled=false\n' >etc/NetworkManager/conf.d/all.conf`})
	site.network.plug(t, host, 1)
	host.Run(t, "ip address add 10.0.0.1/24 dev eth0 && ip link set eth0 up && cp -r /files/certs.d /etc/containerd/ && dpkg --install /files/picket.deb")
	host.Until(t, "picket run web --image=busybox:1.35 -- httpd -f")
	host.Run(t, "picket wait --for=condition=Ready pod/web")

	host.Run(t, "systemctl start systemd-networkd")
	host.Until(t, "networkctl list eth0 | grep configured")
	host.Nothing(t, "networkctl list --no-legend 'picket0' 'veth*' | grep -v unmanaged")
	host.Run(t, "systemctl stop systemd-networkd.socket systemd-networkd && systemctl start NetworkManager")
	host.Until(t, "nmcli --terse device | grep '^eth0:.*:connected'")
	host.Nothing(t, "nmcli --terse device | grep -E '^(picket0|veth)' | grep -v unmanaged")
	host.Run(t, "nmcli networking off && nmcli networking on")

	host.Run(t, "busybox nc -w 1 $(picket get pod web -o jsonpath={.status.podIP}) 80")
	host.Nothing(t, "journalctl --unit=picketd | grep 'connecting a pod again'")
	host.Run(t, "picket delete pod web --now") // httpd ignores SIGTERM, which would delay the shutdown
}
