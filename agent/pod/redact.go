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

// Anyone who can see a pod can read its events and status, but not the Secrets and files that its variables come from. Errors therefore
// show a variable as it is written in the manifest, $(PASSWORD), and never its value.

// redactedError is an error whose text contains no values of variables. Unwrap returns the cause.
type redactedError struct {
	text  string
	cause error
}

func (e *redactedError) Error() string { return e.text }
func (e *redactedError) Unwrap() error { return e.cause }

// redactError replaces values by variable references in an error of the runtime, which quotes the command that it could not start. It
// resolves the variables again; a caller that has the container's configuration uses redactValues.
func (r resolver) redactError(c *corev1.Container, err error) error {
	hasVariable := func(s string) bool { return strings.Contains(s, "$(") }
	if err == nil || errors.As(err, new(*redactedError)) || errors.As(err, new(*invalidConfigError)) ||
		!slices.ContainsFunc(slices.Concat(c.Command, c.Args), hasVariable) {
		return err
	}
	env, unknown := r.resolveEnv(c)
	if unknown != nil { // a Secret was deleted after the container was created
		return &redactedError{"the container cannot be started, and its command cannot be shown: " + unknown.Error(), err}
	}
	return redactValues(c, runtime.ContainerConfig{Command: expandAll(c.Command, env), Args: expandAll(c.Args, env), Env: env.list()}, err)
}

// redactValues is redactError for the values that the container was given. A Secret may have changed since then.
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

// redactPath replaces an error about the expanded path of a subPathExpr. It keeps only the errno.
func redactPath(expr string, err error) error {
	if expr == "" {
		return err
	}
	text := "cannot use subPathExpr " + strconv.Quote(expr)
	if reason := syscall.Errno(0); errors.As(err, &reason) {
		text += ": " + reason.Error()
	} else {
		text += ": check that no symbolic link in its path points outside the volume"
	}
	return &redactedError{text, err}
}
