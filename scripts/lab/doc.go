// Package lab runs a fleet of real hosts on one machine, for tests and for `make fleet`. Each host has its own network namespace, address,
// containerd, certificates, labels and directory, and runs the real picketd.
//
// The hosts are connected to a bridge named wire, in a separate network namespace. A registry in that namespace serves images as docker.io.
// A veth pair connects the bridge to the namespace in which the lab was created, so that kubectl can reach the hosts. There is no route out
// of the machine. With Options.Uplink the hosts have a second network, and each link can come late at a boot.
//
//	<dir>/lab.json        read by Open
//	<dir>/lock            held by the process that owns the lab
//	<dir>/net/wire        the network namespaces: nsenter --net=<dir>/net/host-01
//	<dir>/net/host-01
//	<dir>/pki             the fleet's authority
//	<dir>/host-01/        all files of a host
//
// The agents and containerds exit with the process that owns the lab, and Clean needs only the directory to remove the rest. The package
// needs root, containerd, iptables and iproute2 (scripts/install-deps.sh).
package lab
