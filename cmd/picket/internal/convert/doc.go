// Package convert turns a command line of docker run, or a compose project, into DaemonSets with their ConfigMaps and Secrets.
//
// Both inputs become services of compose-go (runflags.go, compose.go), and one converter turns a service into objects (convert.go).
// settings.go says for every field of compose-go whether it is converted, reported or meaningless. limits.go has the limits of a project.
package convert
