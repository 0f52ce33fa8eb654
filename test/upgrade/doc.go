// Package upgrade has the test that runs this source beside every release, on real hosts: `make upgrade-test`. What it holds the
// product to is in docs/upgrades.md.
package upgrade
