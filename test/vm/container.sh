#!/bin/sh
# Starts the container "job" in the virtual machine, like that of the workflow: privileged, without systemd, and with this machine's
# programs. The arguments are further flags of docker run.
set -e
systemctl start docker
image=$(mktemp -d)
mkdir "$image/etc"
cp -P /bin /lib /lib64 "$image" # not /sbin, where Docker mounts its init
cp /etc/passwd /etc/group /etc/protocols /etc/os-release "$image/etc"
chmod 755 "$image"
tar --create --directory "$image" . | docker import - machine
docker run --detach --name job --privileged --init --volume /tmp --volume /var/lib \
	--volume /usr:/usr:ro --volume /etc/alternatives:/etc/alternatives:ro "$@" machine sleep 1d
