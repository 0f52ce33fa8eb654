# shellcheck shell=sh
# Runs Debian's systemd in a container: container.sh NAME FILES. Its root is this machine's own, under an overlay in memory; FILES is /files
# there. `unshare` has given this script namespaces of its own: the container sees neither the machine's /run nor its network, and nothing
# stays when the script ends. $PREPARE is a script that runs in the root before the boot; $WANTS has further arguments for systemd.
set -e
mount --make-rprivate /
mount -t tmpfs tmpfs /run
mkdir /run/upper /run/work /run/root
mount -t overlay -o lowerdir=/,upperdir=/run/upper,workdir=/run/work overlay /run/root
cd /run/root
rm -rf etc/picket var/lib/picket etc/systemd/system/picket* usr/local/bin/picket* usr/sbin/policy-rc.d
rm -f var/lib/man-db/auto-update # indexing all manual pages takes longer than an installation
sh -ec "${PREPARE:-}"

# The container has a cgroup of its own in every hierarchy: v2, or all of v1.
kind=cgroup2
if [ -d /sys/fs/cgroup/memory ]; then
	kind=cgroup
	! mountpoint -q /sys/fs/cgroup/unified || umount /sys/fs/cgroup/unified
fi
cgroups=$(awk -v kind=$kind '$3 == kind {print $2}' /proc/mounts)
for top in $cgroups; do
	mkdir "$top/$1"
	for file in cpuset.cpus cpuset.mems; do
		[ ! -e "$top/$file" ] || cat "$top/$file" >"$top/$1/$file"
	done
	echo $$ >"$top/$1/cgroup.procs"
done

# The kernel's settings stay read-only but for those of the container's own network.
# shellcheck disable=SC2086 # WANTS is a list
SYSTEMD_NSPAWN_API_VFS_WRITABLE=network SYSTEMD_SECCOMP=0 systemd-nspawn --quiet --boot --directory=/run/root --machine="$1" \
	--register=no --keep-unit --notify-ready=yes --private-network --resolv-conf=off --timezone=off --link-journal=no --console=pipe \
	--bind-ro="$2:/files" --tmpfs=/tmp:mode=1777 --tmpfs=/root --tmpfs=/work --tmpfs=/home --tmpfs=/var/log --tmpfs=/var/lib/containerd \
	systemd.unit=basic.target ${WANTS:-} </dev/null || status=$?

for top in $cgroups; do
	echo $$ >"$top/cgroup.procs"
	find "$top/$1" -depth -type d -exec rmdir {} \;
done
exit "${status:-0}"
