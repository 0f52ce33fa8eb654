// Package wiring is the agent behind package agent, whose documentation describes it: the configuration, the composition of the managers, and
// the loop. It is internal, so that simulations can reach the parts of an agent, and other programs cannot.
package wiring
