// Package networks tests real hosts with networks as people have them: several links, VPNs, firewalls, resolvers and other programs.
package networks
