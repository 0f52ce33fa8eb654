#!/usr/bin/env bash
# Runs a package's tests on another host: a virtual machine with systemd, and a Debian release's own kernel, containerd, runc and CNI
# plugins. It is made in .scratch/vm/RELEASE.
#
#   scripts/test-vm.sh                                    ./runtime, whole
#   scripts/test-vm.sh ./agent -test.run TestRealPodLife  arguments are the test binary's
#   RELEASE=bullseye scripts/test-vm.sh                   Debian 11; bookworm (12) is the default, trixie is 13
#   CGROUPS=hybrid scripts/test-vm.sh                     cgroup v1 beside an empty v2, or legacy: v1 alone; unified (v2) is the default
#
# The processor is emulated, some ten times slower than the machine's own; ACCEL=kvm takes that, where it works. What the machine says
# while it boots is in .scratch/vm/RELEASE/console.
set -euo pipefail
cd "$(dirname "$0")/.."
package=${1:-./runtime}
[ $# = 0 ] || shift
release=${RELEASE:-bookworm}
vm=$PWD/.scratch/vm/$release
case ${CGROUPS:-unified} in
unified) cgroups=systemd.unified_cgroup_hierarchy=1 ;;
hybrid) cgroups='systemd.unified_cgroup_hierarchy=0 systemd.legacy_systemd_cgroup_controller=0' ;;
legacy) cgroups='systemd.unified_cgroup_hierarchy=0 systemd.legacy_systemd_cgroup_controller=1' ;;
*) echo "CGROUPS=$CGROUPS: want unified, hybrid or legacy" >&2 && exit 2 ;;
esac

if ! { command -v qemu-system-x86_64 && command -v debootstrap; } >/dev/null; then
	apt-get update -qq
	DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends qemu-system-x86 debootstrap >&2
fi
if ! [ -e "$vm/root/.made" ]; then
	rm -rf "$vm/root"
	mkdir -p "$vm"
	debootstrap --variant=minbase --include=systemd-sysv,dbus,udev,kmod,procps,iproute2,iptables,ca-certificates,containerd,runc,crun,containernetworking-plugins,busybox-static,apparmor,linux-image-amd64 \
		"$release" "$vm/root" >&2
	rm -f "$vm/root/etc/systemd/system/multi-user.target.wants/containerd.service" # the tests start their own
	ln -s /dev/null "$vm/root/etc/systemd/system/serial-getty@.service"
	ln -s /dev/null "$vm/root/etc/systemd/system/tmp.mount" # runtimetest.Machine shows its tests what is on the disk
	mkdir -p "$vm/root/etc/systemd/system.conf.d" "$vm/root/src"
	printf '[Manager]\nDefaultTimeoutStartSec=infinity\n' >"$vm/root/etc/systemd/system.conf.d/slow.conf"
	cat >"$vm/root/etc/systemd/system/tests.service" <<-UNIT
		[Unit]
		After=multi-user.target
		[Service]
		Type=oneshot
		Environment=HOME=/root PATH=/src/.scratch/vm/$release/bin:/usr/sbin:/usr/bin:/sbin:/bin
		ExecStartPre=/sbin/modprobe 9pnet_virtio
		ExecStartPre=/bin/mount -t 9p -o trans=virtio,version=9p2000.L,msize=512000 src /src
		ExecStart=/bin/sh /src/.scratch/vm/$release/job
		ExecStopPost=/bin/systemctl poweroff
	UNIT
	ln -s ../tests.service "$vm/root/etc/systemd/system/multi-user.target.wants/"
	touch "$vm/root/.made"
fi
rm -f "$vm/disk"
truncate -s 20G "$vm/disk"
mkfs.ext4 -q -d "$vm/root" "$vm/disk"

# What is compiled is compiled here: the "go" of the machine hands it out.
rm -rf "${vm:?}/bin"
mkdir "$vm/bin"
export CGO_ENABLED=0
go build -o "$vm/bin/" ./cmd/... ./runtime/runtimetest/probe ./runtime/runtimetest/standin ./scripts/kubectl
go test -tags realhost -c -o "$vm/bin/tests" "$package"
cat >"$vm/bin/go" <<'GO'
#!/bin/sh
# go build -o OUT PACKAGE
cd "$(dirname "$0")" || exit
while [ $# -gt 1 ]; do
	[ "$1" != -o ] || out=$2
	shift
done
case $1 in
*/cmd/...) exec cp picket picketd picket-logger "$out" ;;
*) exec cp "$(basename "$1")" "$out" ;;
esac
GO
chmod +x "$vm/bin/go"
echo 1 >"$vm/code"
{
	echo "cd /src/$package && tests -test.v $(printf "'%s' " "$@") >/src/.scratch/vm/$release/log 2>&1"
	echo "echo \$? >/src/.scratch/vm/$release/code"
} >"$vm/job"

: >"$vm/log"
tail -f "$vm/log" &
trap 'kill $!' EXIT
qemu-system-x86_64 -accel "${ACCEL:-tcg,thread=multi}" -cpu max -smp 2 -m 8G -display none -no-reboot \
	-kernel "$vm"/root/boot/vmlinuz-* -initrd "$vm"/root/boot/initrd.img-* -append "root=/dev/vda rw quiet panic=-1 console=ttyS0 SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1 $cgroups" \
	-drive "file=$vm/disk,if=virtio,format=raw,cache=unsafe" -nic none -serial "file:$vm/console" \
	-virtfs "local,path=$PWD,mount_tag=src,security_model=none"
exit "$(cat "$vm/code")"
