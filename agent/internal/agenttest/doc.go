// Package agenttest runs whole agents in virtual time, on a containerd and a network in memory. It has the harness (Host, Fleet) and the
// fixtures that the tests of several subjects share. The tests themselves are in the folder of their subject, such as agent/internal/store;
// a helper that only one folder needs stays there. See "Simulations" in docs/design/testing.md.
package agenttest
