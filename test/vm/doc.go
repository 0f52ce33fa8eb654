// Package vm tests the package in a virtual machine, for what needs a kernel of its own: cgroup v2 with systemd, a host that runs out of
// memory, kernel modules and power cuts. Run it with make vm-test.
package vm
