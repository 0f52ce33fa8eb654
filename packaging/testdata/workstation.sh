# shellcheck shell=sh
# Runs in the root of a container before its boot. It gives the container Go where go.dev puts it, a private view of this machine's caches,
# and containerd's package in the place of a mirror. The container has no network.
mkdir -p usr/local/go opt/modules opt/cache opt/mirror opt/tools /run/cache/upper /run/cache/work
mount --bind -o ro "$(go env GOROOT)" usr/local/go
mount --bind -o ro "$(go env GOMODCACHE)" opt/modules
mount -t overlay -o "lowerdir=$(go env GOCACHE),upperdir=/run/cache/upper,workdir=/run/cache/work" overlay opt/cache
chmod 777 opt/cache opt/cache/??
rm -f opt/cache/trim.txt usr/bin/go usr/local/bin/go
cp -rL "${XDG_CACHE_HOME:-$HOME/.cache}"/picket/tools/nfpm-* opt/tools
rm -rf var/lib/picket-lab-* # of a lab that runs on this machine
: >etc/environment
echo workstation >etc/hostname
echo '127.0.0.1 localhost workstation' >etc/hosts

rm -rf etc/apt/sources.list.d var/lib/apt/lists/*_*
echo 'deb [trusted=yes] file:/opt/mirror ./' >etc/apt/sources.list
cd opt/mirror || exit
apt-get download -qq containerd
mv containerd_*.deb containerd.deb
{
	dpkg-deb --field containerd.deb
	echo 'Filename: ./containerd.deb'
	stat --format='Size: %s' containerd.deb
	echo "SHA256: $(sha256sum containerd.deb | cut -c 1-64)"
} >Packages
