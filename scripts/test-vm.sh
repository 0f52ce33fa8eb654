#!/usr/bin/env bash
# Runs tests on another host: a virtual machine with systemd, and a Debian release's own kernel, containerd, runc and CNI
# plugins. It is made in .scratch/vm/RELEASE.
#
#   scripts/test-vm.sh                                    ./runtime, whole
#   scripts/test-vm.sh ./test/host -test.run PodLife      packages, and then the arguments of their test programs
#   scripts/test-vm.sh realhost                           the tests of make host-test that have this build tag
#   RELEASE=bullseye scripts/test-vm.sh                   Debian 11; bookworm (12) is the default, trixie is 13
#   CGROUPS=hybrid scripts/test-vm.sh                     cgroup v1 beside an empty v2, or legacy: v1 alone; unified (v2) is the default
#   CONTAINER=1 scripts/test-vm.sh                        in a privileged container of that machine, as in the workflow, with this machine's programs
#   ACCEL=kvm CPUS=2 scripts/test-vm.sh                   this machine's processor, and two packages at a time
#
# By default the processor is emulated, which is 10 to 40 times slower. The boot messages are in .scratch/vm/RELEASE/console.
set -euo pipefail
cd "$(dirname "$0")/.."
[ $# -gt 0 ] || set -- ./runtime
if [ "$1" = realhost ]; then
	read -r _ pattern selected < <(scripts/select-tests realhost)
	read -ra packages <<<"$selected"
	set -- "${packages[@]}" -test.run "$pattern" "${@:2}"
fi
packages=()
while [[ ${1:-} == ./* ]]; do
	packages+=("$1")
	shift
done
[ ${#packages[@]} -gt 0 ] || { echo "$1: want realhost, or a package such as ./runtime" >&2 && exit 2; }
release=${RELEASE:-bookworm} cpus=${CPUS:-1}
vm=$PWD/.scratch/vm/$release
case ${CGROUPS:-unified} in
unified) cgroups=systemd.unified_cgroup_hierarchy=1 ;;
hybrid) cgroups='systemd.unified_cgroup_hierarchy=0 systemd.legacy_systemd_cgroup_controller=0' ;;
legacy) cgroups='systemd.unified_cgroup_hierarchy=0 systemd.legacy_systemd_cgroup_controller=1' ;;
*) echo "CGROUPS=$CGROUPS: want unified, hybrid or legacy" >&2 && exit 2 ;;
esac

scripts/vm-root "$release" >/dev/null
make --silent test-deps
mkdir -p "$vm/root/src"
cat >"$vm/root/etc/systemd/system/tests.service" <<UNIT
[Unit]
After=multi-user.target
[Service]
Type=oneshot
Environment=HOME=/root PATH=/programs:/usr/sbin:/usr/bin:/sbin:/bin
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
GOFLAGS="$(go env GOFLAGS) -trimpath" # as in the Makefile, to share Go's cache
export CGO_ENABLED=0 GOFLAGS
go build -ldflags '-s -w' -o "$vm/bin/" ./cmd/... ./runtime/runtimetest/probe ./runtime/runtimetest/standin ./scripts/kubectl
for package in "${packages[@]}"; do
	go test -tags realhost -vet=off -ldflags '-s -w' -c -o "$vm/bin/tests/$package.test" "$package"
done
cat >"$vm/bin/go" <<'GO'
#!/bin/sh
# go build -o OUT PACKAGE
from=$PWD
cd "$(dirname "$0")" || exit
while [ $# -gt 1 ]; do
	[ "$1" != -o ] || out=$2
	shift
done
case $1 in
*/cmd/...) exec cp picket picketd picket-logger "$out" ;;
*) exec cp "$(basename "$(realpath -m "$from/$1")")" "$out" ;;
esac
GO
chmod +x "$vm/bin/go"
echo 1 >"$vm/code"

# The machine reads these directories of this machine, by their mount points.
declare -A shared=([/programs]=$vm/bin [/root/.cache/picket]=${XDG_CACHE_HOME:-$HOME/.cache}/picket)
for dir in /usr /etc/{alternatives,chromium,chromium.d,fonts}; do shared[/host$dir]=$dir; done
shares=()
{
	echo "set -e; exec >>/src/.scratch/vm/$release/log 2>&1"
	for at in "${!shared[@]}"; do
		shares+=(-virtfs "local,path=${shared[$at]},mount_tag=$at,id=share${#shares[@]},security_model=none,readonly=on")
		echo "mkdir -p $at; mount -t 9p -o ro,trans=virtio,version=9p2000.L,msize=512000,cache=loose $at $at"
	done
	[ -z "${CONTAINER:-}" ] ||
		echo "ROOT=/host /src/test/vm/container.sh --volume /src:/src --volume /programs:/programs --volume /root/.cache:/root/.cache" \
			"--volume /host/etc/chromium:/etc/chromium --volume /host/etc/chromium.d:/etc/chromium.d --volume /host/etc/fonts:/etc/fonts --env PATH --env HOME"
	echo "printf '%s,' ${packages[*]} | xargs -d , -P $cpus -I @ ${CONTAINER:+docker exec job} env -C /src/@ /programs/tests/@.test -test.v ${*@Q}"
	echo "echo 0 >/src/.scratch/vm/$release/code"
} >"$vm/job"

: >"$vm/log"
tail -f "$vm/log" &
trap 'kill $!' EXIT
# The clock of an emulated machine advances by 1 ns for each instruction, so neither the emulation nor other load causes a timeout in it.
accel=(-accel "${ACCEL:-tcg}")
[ -n "${ACCEL:-}" ] || accel+=(-icount shift=0)
# Wide vector instructions and the kernel's hardening are left out, because they slow the emulation down.
qemu-system-x86_64 "${accel[@]}" -cpu Westmere -smp "$cpus" -m 8G -display none -no-reboot \
	-kernel "$vm"/root/boot/vmlinuz-* -initrd "$vm"/root/boot/initrd.img-* -append "root=/dev/vda rw quiet panic=-1 mitigations=off norandmaps init_on_alloc=0 console=ttyS0 SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1 $cgroups $units" \
	-drive "file=$vm/disk,if=virtio,format=raw,cache=unsafe" -nic none -serial "file:$vm/console" \
	-virtfs "local,path=$PWD,mount_tag=src,security_model=none" "${shares[@]}"
exit "$(cat "$vm/code")"
