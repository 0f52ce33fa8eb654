package pod

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"syscall"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime"
)

// Everybody who can see a pod reads its events and status, but not the Secrets and files that its variables come from. So errors show
// a variable as the manifest has it, $(PASSWORD), and never its value.

// redactedError is an error with a text that has no value of a variable. Unwrap returns the cause.
type redactedError struct {
	text  string
	cause error
}

func (e *redactedError) Error() string { return e.text }
func (e *redactedError) Unwrap() error { return e.cause }

// redactError restores the variables in an error of the container runtime, which quotes the command that it could not start. It resolves
// the variables again; a caller that has the container's configuration uses redactValues.
func (f resolver) redactError(c *corev1.Container, err error) error {
	hasVariable := func(s string) bool { return strings.Contains(s, "$(") }
	if err == nil || errors.As(err, new(*redactedError)) || errors.As(err, new(*invalidConfigError)) ||
		!slices.ContainsFunc(slices.Concat(c.Command, c.Args), hasVariable) {
		return err
	}
	env, unknown := f.resolveEnv(c)
	if unknown != nil { // a Secret has gone since the container was created
		return &redactedError{"the container cannot be started, and its command cannot be shown: " + unknown.Error(), err}
	}
	return redactValues(c, runtime.ContainerConfig{Command: expandAll(c.Command, env), Args: expandAll(c.Args, env), Env: env.list()}, err)
}

// redactValues restores the variables in an error about a container that was given these values. A Secret may have changed since.
func redactValues(c *corev1.Container, given runtime.ContainerConfig, err error) error {
	if err == nil {
		return nil
	}
	shown := map[string]string{} // by the text to hide
	hide := func(value, instead string) {
		quoted := strconv.Quote(value)
		shown[value], shown[quoted[1:len(quoted)-1]] = instead, instead
	}
	for _, variable := range given.Env {
		if name, value, _ := strings.Cut(variable, "="); value != "" {
			hide(variable, name+"=$("+name+")")
		}
	}
	written := slices.Concat(c.Command, c.Args)
	for i, value := range slices.Concat(given.Command, given.Args) {
		if value != written[i] && value != "" {
			hide(value, written[i])
		}
	}
	var pairs []string
	longestFirst := func(a, b string) int { return len(b) - len(a) } // one value may be the beginning of another
	for _, value := range slices.SortedFunc(maps.Keys(shown), longestFirst) {
		pairs = append(pairs, value, shown[value])
	}
	return &redactedError{strings.NewReplacer(pairs...).Replace(err.Error()), err}
}

// redactPath returns an error about the path that a subPathExpr has become. It keeps the system's reason only.
func redactPath(expr string, err error) error {
	if err == nil || expr == "" {
		return err
	}
	text := "cannot use subPathExpr " + strconv.Quote(expr)
	if reason := syscall.Errno(0); errors.As(err, &reason) {
		text += ": " + reason.Error()
	}
	return &redactedError{text, err}
}
