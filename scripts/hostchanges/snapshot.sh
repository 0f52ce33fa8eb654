# shellcheck shell=sh
# Prints the state of this machine, one item in each line: its kind, a tab and the item.
udevadm settle # it loads modules
kind() { sed "/picket-check/d; s/^/$1\t/"; } # that interface and table exist only during a test of the firewall
counters='^(fs\.(dentry-state|file-nr|inode-|quota|aio-nr)|kernel\.(random|ns_last_pid|pty\.nr|perf_|tainted)|net\.netfilter\.nf_conntrack_count|user\.)'
{ sysctl --all 2>/dev/null || true; } | grep -Ev "$counters" | kind sysctl
{ iptables-save && ip6tables-save; } | grep '^-A' | kind firewall
nft list tables | kind firewall
{ ip -4 route show table all && ip -6 route show table all && ip rule; } | kind route
ip -brief link | awk '{sub("@.*", "", $1); print $1}' | kind link
cut -d ' ' -f 2 /proc/mounts | kind mount
find /sys/fs/cgroup -mindepth 1 -type d | cut -c 15- | kind cgroup
systemctl list-units --type=service,slice,scope,socket,timer --plain --no-legend | cut -d ' ' -f 1 | kind unit
ss --no-header --listening --numeric --tcp --udp | awk '{print $1, $5}' | kind port
awk '$5 == "Live" {print $1}' /proc/modules | kind module # last, because the commands above load some
# The records of dpkg, systemd and udev repeat what is listed above.
find / /run -xdev -regextype posix-extended -regex '/var/lib/(dpkg|systemd)|/var/log/(journal|dpkg.log)|/run/(log|systemd|udev)' -prune -o -print | kind file
