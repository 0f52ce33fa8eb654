#!/usr/bin/env bash
# Installs from Debian what running and testing need and this machine lacks; with everything there it does nothing. Arguments name the
# programs to install instead, with their packages: ansible-lint=ansible-lint.
# No service is started or enabled, and none that runs is touched: `make run` and the tests start a containerd of their own.
set -euo pipefail

have() { PATH=$PATH:/usr/sbin:/sbin command -v "$1" >/dev/null; }
have_cni() {
	local dir
	for dir in /opt/cni/bin /usr/lib/cni /usr/libexec/cni; do
		[ -x "$dir/bridge" ] && [ -x "$dir/host-local" ] && [ -x "$dir/portmap" ] && return
	done
	return 1
}
have_static_busybox() { have busybox && ! readelf_interp "$(command -v busybox)"; }
# A static program names no interpreter: "ld-linux" appears in no other place of the first page.
readelf_interp() { head -c 4096 "$1" | grep -aq 'ld-linux'; }

missing=()
if [ $# = 0 ]; then
	have containerd && have containerd-shim-runc-v2 || missing+=(containerd)
	have runc || missing+=(runc)
	have iptables || missing+=(iptables)
	have ip || missing+=(iproute2) # the lab makes networks with it, the tests look at them
	have_cni || missing+=(containernetworking-plugins)
	have_static_busybox || missing+=(busybox-static)
fi
for program; do have "${program%=*}" || missing+=("${program#*=}"); done
[ ${#missing[@]} -gt 0 ] || exit 0

if ! have apt-get; then
	declare -A fedora=([iproute2]=iproute [iptables]=iptables-nft [busybox-static]=busybox [build-essential]=gcc [createrepo-c]=createrepo_c
		[libnss3-tools]=nss-tools [shellcheck]=ShellCheck [mypy]=python3-mypy [gpg]=gnupg2 [gpg-agent]=gnupg2)
	for_dnf=()
	for package in "${missing[@]}"; do for_dnf+=("${fedora[$package]:-$package}"); done
	cat >&2 <<-END
		install-deps: this machine lacks ${missing[*]} (Debian's names), and has no apt-get. Install them, and try again. On Fedora:
		    dnf install ${for_dnf[*]}
		On RHEL and its rebuilds, containerd and runc are in Docker's package containerd.io, and busybox is in EPEL.
	END
	exit 1
fi
if [ "$(id -u)" != 0 ]; then
	echo "install-deps: this machine lacks ${missing[*]}: run again as root, or: apt-get install ${missing[*]}" >&2
	exit 1
fi

# A Debian package enables its units for the next boot, with links. disable_new_units removes the new links of the requested packages.
enabled_units() { compgen -G '/etc/systemd/system/*.wants/*' | sort || true; }
enabled_before=$(enabled_units)
disable_new_units() {
	local link files
	files=$(dpkg --listfiles "${missing[@]}" 2>/dev/null || true) # the installation may have failed
	while read -r link; do
		if grep -qF "/systemd/system/${link##*/}" <<<"$files"; then rm "$link"; fi
	done < <(comm -13 <(echo "$enabled_before") <(enabled_units))
}

# Debian's way to say that no package may start or restart a service while it is installed.
policy=/usr/sbin/policy-rc.d
restore() {
	rm -f "$policy"
	if [ -e "$policy.picket" ]; then mv "$policy.picket" "$policy"; fi
}
trap 'restore; disable_new_units' EXIT
[ ! -e "$policy" ] || mv "$policy" "$policy.picket"
printf '#!/bin/sh\nexit 101\n' >"$policy"
chmod 755 "$policy"

echo "install-deps: installing ${missing[*]}" >&2
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq
apt-get install -y -qq --no-install-recommends --no-upgrade "${missing[@]}" >&2
