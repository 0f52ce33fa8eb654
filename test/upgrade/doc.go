// Package upgrade has the test that upgrades a fleet of every release to this source, on real hosts: `make upgrade-test`. The rules
// are in docs/upgrades.md.
package upgrade
