// Package runtimetest provides the environment of package runtime for tests, benchmarks and `make run`: a private containerd, a registry,
// images built from the host's static busybox, and a fake runtime. It touches no existing containerd, registry or network.
package runtimetest
