// Package networks tests real hosts that have two networks: which address a host advertises, and how the fleet follows a change of it.
package networks
