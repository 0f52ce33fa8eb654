package main

import (
	_ "embed"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

//go:embed expected.yaml
var expectedYAML []byte

// expectation is an entry of expected.yaml, which describes the fields.
type expectation struct {
	Spec       string          `json:"spec"`
	Reason     string          `json:"reason"`
	StopAfter  metav1.Duration `json:"stopAfter"`
	UnlessLink string          `json:"unlessLink"`
}

// expectFailures attaches each entry of a list to the one spec that it names.
func expectFailures(specs []*spec, list []byte) error {
	var entries []*expectation
	if err := yaml.UnmarshalStrict(list, &entries); err != nil {
		return err
	}
	for _, e := range entries {
		named := slices.DeleteFunc(slices.Clone(specs), func(s *spec) bool { return !strings.Contains(s.Name, e.Spec) })
		switch {
		case len(named) != 1:
			return fmt.Errorf("%q matches %d specs instead of one", e.Spec, len(named))
		case named[0].expected != nil:
			return fmt.Errorf("%q is listed twice", e.Spec)
		case e.Reason == "":
			return fmt.Errorf("%q has no reason", e.Spec)
		}
		named[0].expected = e
	}
	return nil
}

// verdict compares a spec's result with its expectation. ok is false if the run must fail.
func (s *spec) verdict() (text string, ok bool) {
	switch state := s.result.State; {
	case state == "passed" && s.expected == nil:
		return "passed", true
	case state == "passed":
		return "UNEXPECTED PASS", false
	case state == "skipped":
		return "SKIPPED", false
	case state == "failed" && s.expected != nil:
		return "failed as expected", true
	case state == "timedout" && s.expected != nil && s.expected.StopAfter.Duration > 0:
		return "stopped, counts as failed", true
	case state == "failed":
		return "FAILED", false
	default:
		return "DID NOT FINISH", false
	}
}

// judge prints each spec that did not pass, and the score. It returns an error if a result is not the expected one.
func judge(out io.Writer, specs []*spec) error {
	var expected, unexpected strings.Builder
	passed, surprises := 0, 0
	for _, s := range specs {
		if s.result.State == "passed" {
			passed++
		}
		switch text, ok := s.verdict(); {
		case !ok:
			surprises++
			fmt.Fprintf(&unexpected, "%s (%s): %s\n    %.300s\n", text, s.logName(), s.Name, strings.Join(strings.Fields(s.result.Message), " "))
		case s.expected != nil:
			fmt.Fprintf(&expected, "%s (%s): %s\n    %s\n", text, s.logName(), s.Name, s.expected.Reason)
		}
	}
	fmt.Fprintf(out, "\n%s%s\n%d of %d specs passed.\n", &expected, &unexpected, passed, len(specs))
	if surprises > 0 {
		return fmt.Errorf("results that differ from scripts/conformance/expected.yaml: %d", surprises)
	}
	return nil
}

// writeResults writes a line with the verdict and the name of each spec. Runs with the same result have the same file.
func writeResults(path string, specs []*spec) error {
	var text strings.Builder
	for _, s := range specs {
		verdict, _ := s.verdict()
		fmt.Fprintf(&text, "%s\t%s\n", verdict, s.Name)
	}
	return os.WriteFile(path, []byte(text.String()), 0o644)
}
