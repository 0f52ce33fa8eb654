// Package manual tests the Markdown pages of the repository: links and anchors resolve, every page can be reached from the index, and
// user pages use standard terms. Package test/reference compares the reference pages with the code.
package manual
