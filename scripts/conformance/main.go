// Command conformance runs Kubernetes' own end-to-end specs for DaemonSets, pods and volumes against labs of real hosts, and compares the
// results with expected.yaml. Run it with make conformance; docs/design/testing.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"time"
)

type options struct {
	binaries, suite, kubectl, logs string
	focus                          *regexp.Regexp
	sample, patient                bool
	parallel                       int
}

func main() {
	o := options{focus: regexp.MustCompile("")}
	flag.StringVar(&o.binaries, "binaries", "bin", "the directory of picketd, picket and picket-logger")
	flag.StringVar(&o.suite, "suite", "", "the directory that scripts/conformance/suite/build prints")
	flag.StringVar(&o.kubectl, "kubectl", "kubectl", "the kubectl that the specs run")
	flag.StringVar(&o.logs, "logs", ".scratch/conformance", "where each run creates a directory for its results and logs")
	flag.Func("focus", "run only the specs whose name matches this regular expression", func(s string) (err error) {
		o.focus, err = regexp.Compile(s)
		return err
	})
	flag.BoolVar(&o.sample, "sample", false, "run only the specs that CI runs")
	flag.BoolVar(&o.patient, "patient", os.Getenv("PICKET_SOAK") != "", "ignore stopAfter in expected.yaml; the run then takes 25 minutes")
	flag.IntVar(&o.parallel, "parallel", 12, "how many short specs run at a time; six times as many long specs do")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	began := time.Now()
	if err := o.resolve(began); err != nil {
		return err
	}
	specs, err := loadSpecs(ctx, o)
	if err != nil {
		return err
	}
	images, err := buildImages(ctx, o.suite)
	if err != nil {
		return err
	}
	fmt.Printf("Running %d specs. The results and logs are in %s.\n", len(specs), o.logs)
	groups := make(map[string][]*spec)
	for _, s := range specs {
		groups[s.labName()] = append(groups[s.labName()], s)
	}
	var wg sync.WaitGroup
	errs := make(chan error, len(groups))
	for name, group := range groups {
		wg.Go(func() { errs <- runInLab(ctx, o, name, images, group) })
	}
	wg.Wait()
	for range groups {
		err = errors.Join(err, <-errs)
	}
	if err := errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	err = errors.Join(writeResults(filepath.Join(o.logs, "results.tsv"), specs), judge(os.Stdout, specs))
	fmt.Printf("The run took %s. The results and logs are in %s.\n", time.Since(began).Round(time.Second), o.logs)
	return err
}

// resolve makes the paths absolute, and creates the directory of this run.
func (o *options) resolve(now time.Time) (err error) {
	if o.suite == "" || o.parallel < 1 {
		return errors.New("-suite is required and -parallel must be positive; run make conformance")
	}
	for _, path := range []*string{&o.binaries, &o.suite, &o.logs} {
		*path, err = filepath.Abs(*path)
		if err != nil {
			return err
		}
	}
	if err := os.MkdirAll(o.logs, 0o755); err != nil {
		return err
	}
	o.logs, err = os.MkdirTemp(o.logs, now.Format("0102-150405-"))
	return err
}

// loadSpecs returns the specs of this run, with their expectations.
func loadSpecs(ctx context.Context, o options) ([]*spec, error) {
	specs, err := listSpecs(ctx, o.suite)
	if err != nil {
		return nil, err
	}
	if err := expectFailures(specs, expectedYAML); err != nil {
		return nil, fmt.Errorf("expected.yaml: %w", err)
	}
	specs = slices.DeleteFunc(specs, func(s *spec) bool { return !o.focus.MatchString(s.Name) || (o.sample && !s.isInSample()) })
	if len(specs) == 0 {
		return nil, fmt.Errorf("no spec matches %s", o.focus)
	}
	return specs, nil
}
