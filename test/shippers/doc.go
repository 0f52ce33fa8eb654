// Package shippers tests the log shippers of configs/examples/host and docs/host-logs.md, on three machines with systemd, with a real
// Prometheus and a real backend. Its tests need the build tag ansible and the package in dist: run make ansible-test.
package shippers
