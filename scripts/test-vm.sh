#!/usr/bin/env bash
# Runs a package's tests on another host: a virtual machine with systemd, and a Debian release's own kernel, containerd, runc and CNI
# plugins. It is made in .scratch/vm/RELEASE.
#
#   scripts/test-vm.sh                                    ./runtime, whole
#   scripts/test-vm.sh ./test/host -test.run PodLife  arguments are the test binary's
#   RELEASE=bullseye scripts/test-vm.sh                   Debian 11; bookworm (12) is the default, trixie is 13
#   CGROUPS=hybrid scripts/test-vm.sh                     cgroup v1 beside an empty v2, or legacy: v1 alone; unified (v2) is the default
#   CONTAINER=1 scripts/test-vm.sh                        in a privileged container of that machine, as in the workflow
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

scripts/vm-root "$release" >/dev/null
mkdir -p "$vm/root/src"
cat >"$vm/root/etc/systemd/system/tests.service" <<UNIT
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
units=systemd.wants=tests.service
[ -n "${CONTAINER:-}" ] || units+=' systemd.mask=containerd.service' # the tests start their own; only Docker needs this one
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
	if [ -n "${CONTAINER:-}" ]; then
		echo "/src/test/vm/container.sh --volume /src:/src --workdir /src/$package --env PATH --env HOME >/src/.scratch/vm/$release/log 2>&1 || exit"
		echo 'tests() { docker exec job tests "$@"; }'
	fi
	echo "cd /src/$package && tests -test.v $(printf "'%s' " "$@") >/src/.scratch/vm/$release/log 2>&1"
	echo "echo \$? >/src/.scratch/vm/$release/code"
} >"$vm/job"

: >"$vm/log"
tail -f "$vm/log" &
trap 'kill $!' EXIT
qemu-system-x86_64 -accel "${ACCEL:-tcg,thread=multi}" -cpu max -smp 2 -m 8G -display none -no-reboot \
	-kernel "$vm"/root/boot/vmlinuz-* -initrd "$vm"/root/boot/initrd.img-* -append "root=/dev/vda rw quiet panic=-1 console=ttyS0 SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1 $cgroups $units" \
	-drive "file=$vm/disk,if=virtio,format=raw,cache=unsafe" -nic none -serial "file:$vm/console" \
	-virtfs "local,path=$PWD,mount_tag=src,security_model=none"
exit "$(cat "$vm/code")"
