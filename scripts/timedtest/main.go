// Command timedtest runs go test with its usual output, and appends the duration of each test to a file:
//
//	timedtest FILE [go test arguments]
//
// A line of the file has seconds, result, package and test, separated by tabs. The test is empty in the line of a whole package.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "timedtest:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 0 {
		return errors.New("usage: timedtest FILE [go test arguments]")
	}
	timings, err := os.OpenFile(args[0], os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer timings.Close()
	cmd := exec.Command("go", append([]string{"test", "-json"}, args[1:]...)...)
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	err = report(events, os.Stdout, timings, slices.Contains(args, "-v"))
	_, unread := io.Copy(os.Stdout, events) // after an error, so that go test does not block
	return errors.Join(err, unread, cmd.Wait())
}

// event is a line of go test -json.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

// report prints the output of failed tests, or of all tests if verbose is set, and writes the timings.
func report(events io.Reader, out, timings io.Writer, verbose bool) error {
	packages := map[string]pending{}
	for decoder := json.NewDecoder(events); decoder.More(); {
		var e event
		if err := decoder.Decode(&e); err != nil {
			return fmt.Errorf("cannot read the output of go test: %w", err)
		}
		if packages[e.Package] == nil {
			packages[e.Package] = pending{}
		}
		switch p := packages[e.Package]; {
		case e.Action == "pass" || e.Action == "fail" || e.Action == "skip":
			fmt.Fprintf(timings, "%.2f\t%s\t%s\t%s\n", e.Elapsed, e.Action, e.Package, e.Test)
			fmt.Fprint(out, strings.Join(p.finish(e), ""))
		case verbose || e.Action == "build-output":
			fmt.Fprint(out, e.Output)
		case e.Action == "output":
			p.add(e)
		}
	}
	return nil
}

// pending is the output of a package's unfinished tests, by test. The key "" is the package itself.
type pending map[string][]string

func (p pending) add(e event) {
	switch {
	case strings.HasPrefix(e.Output, "=== "): // RUN, PAUSE and CONT
	case strings.HasPrefix(e.Output, "--- FAIL: "):
		p[e.Test] = slices.Insert(p[e.Test], 0, e.Output)
	default:
		p[e.Test] = append(p[e.Test], e.Output)
	}
}

// finish returns the lines to print for a test or package that has ended.
func (p pending) finish(e event) []string {
	lines := p[e.Test]
	delete(p, e.Test)
	switch failed := e.Action == "fail"; {
	case e.Test == "" && failed:
		var unfinished []string // after a crash or a timeout
		for _, test := range slices.Sorted(maps.Keys(p)) {
			unfinished = append(append(unfinished, "=== UNFINISHED "+test+"\n"), p[test]...)
		}
		return append(unfinished, lines...)
	case e.Test == "":
		return lines[max(0, len(lines)-1):]
	case failed:
		return lines
	}
	return nil
}
