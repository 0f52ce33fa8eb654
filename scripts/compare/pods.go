package main

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/picketd/picket/internal/spec/podspec"
)

// podOptions has the common options of charts that their defaults leave out.
//
//go:embed options.yaml
var podOptions []byte

// facts is what inspect has printed in a pod, by container and subject.
type facts map[[2]string]string

// comparePods runs pod templates under picket and under a kubelet, and fails for every difference that is not documented.
func comparePods(ctx context.Context, o options) (err error) {
	var fleets []*fleet
	defer func() { err = errors.Join(err, each(fleets, (*fleet).close)) }()
	for _, c := range contenders {
		if c.id != "picket" && c.id != "kubernetes" {
			continue
		}
		f, err := startFleet(ctx, c, o)
		fleets = append(fleets, f)
		if err == nil {
			err = f.prepareForPods(ctx)
		}
		if err != nil {
			return f.explain(ctx, err)
		}
	}
	cases, failed := o.podCases(ctx, fleets[0])
	report := differences{listed: documented}
	var next atomic.Int64
	err = each(fleets[0].hosts, func(h *machine) error {
		for n := next.Add(1) - 1; int(n) < len(cases); n = next.Add(1) - 1 {
			var seen [2]facts
			if err := each([]int{0, 1}, func(i int) (err error) {
				seen[i], err = fleets[i].inspect(ctx, slices.Index(fleets[0].hosts, h), cases[n], fmt.Sprint("case-", n))
				return err
			}); err != nil {
				return fmt.Errorf("%s: %w", cases[n].name, err)
			}
			report.add(cases[n], seen[0], seen[1])
		}
		return nil
	})
	return errors.Join(failed, err, report.verdict())
}

func (o options) podCases(ctx context.Context, ours *fleet) (cases []podCase, err error) {
	if o.charts != "" {
		cases, err = installCharts(ctx, ours.hosts[0], o.helm, o.charts)
	}
	for _, path := range o.manifests {
		text, failure := os.ReadFile(path)
		cases, err = append(cases, casesOf(filepath.Base(path), text, false)...), errors.Join(err, failure)
	}
	return append(casesOf("options.yaml", podOptions, true), cases...), err
}

// kubectl runs picket or kubectl.
func (f *fleet) kubectl(ctx context.Context, args ...string) (string, error) {
	d := f.daemonSets()
	return d.on.run(ctx, append([]string{d.program}, args...)...)
}

func (f *fleet) daemonSets() daemonSets {
	if p, ok := f.system.(*picket); ok {
		return p.daemonSets
	}
	return f.system.(*kubernetes).daemonSets
}

func (f *fleet) containerdNamespace() string {
	if _, ok := f.system.(*picket); ok {
		return "picket"
	}
	return "k8s.io"
}

func (f *fleet) createObjects(ctx context.Context, namespace, text string) error {
	file := "/var/tmp/" + namespace + ".yaml"
	if err := f.daemonSets().on.write(file, text); err != nil {
		return err
	}
	_, err := f.kubectl(ctx, "create", "--validate=false", "--namespace="+namespace, "--filename="+file)
	return err
}

const kubeletReaders = `apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: inspect}
rules: [{apiGroups: [""], resources: [nodes/metrics, nodes/stats], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: inspect}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: inspect}
subjects: [{kind: Group, name: "system:serviceaccounts"}]
`

func (f *fleet) prepareForPods(ctx context.Context) error {
	return errors.Join(f.createObjects(ctx, "default", kubeletReaders), each(f.hosts, func(h *machine) error {
		return h.do(ctx, "cp", "--archive", "--one-file-system", "/dev", privateDevices)
	}))
}

// inspect runs a pod on one host, and removes it. The result is nil if the pod does not start.
func (f *fleet) inspect(ctx context.Context, host int, c podCase, namespace string) (seen facts, err error) {
	text, err := c.manifestFor(f.hosts[host], namespace)
	if err != nil {
		return nil, err
	}
	if err := f.createObjects(ctx, namespace, text); err != nil {
		log.Printf("%s: %s rejects it: %v", c.name, f.name, err)
		return nil, ctx.Err()
	}
	patience := stepTimeout
	if !c.mustStart {
		patience /= 3
	}
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if await(waiting, 300*time.Millisecond, func() error {
		seen = f.hosts[host].readFacts(namespace)
		for _, container := range podspec.Containers(&c.daemonSet.Spec.Template.Spec) {
			if seen[[2]string{container.Name, "started"}] == "" {
				return errors.New("not started")
			}
		}
		return nil
	}) != nil {
		why, _ := f.kubectl(ctx, "get", "events", "--namespace="+namespace, "--field-selector=type=Warning", "--output=jsonpath={.items[*].message}")
		log.Printf("%s: does not start under %s: %.500s", c.name, f.name, why)
		seen = nil
	} else if err := f.hosts[host].readRecords(ctx, f.containerdNamespace(), namespace, seen); err != nil {
		return nil, err
	}
	_, err = f.kubectl(ctx, "delete", "daemonset", "inspect", "--namespace="+namespace, "--cascade=foreground")
	return seen, err
}

var (
	logLine = regexp.MustCompile(`(?m)^\S+ stdout F (.*)\t(.*?)\r?$`)
	// identity matches the name, the UID and the addresses that a system chooses.
	identity = regexp.MustCompile(`inspect-\w{5}|\w{8}(-\w{4}){3}-\w{12}|10\.(8[78]|96|244)\.\d+\.\d+`)
)

func (m *machine) readFacts(namespace string) facts {
	seen := facts{}
	logs, _ := filepath.Glob(m.dir + "/var/log/pods/" + namespace + "_*/*/*.log")
	for _, file := range logs {
		text, _ := os.ReadFile(file) // the caller waits for complete logs
		for _, match := range logLine.FindAllStringSubmatch(identity.ReplaceAllString(string(text), "*"), -1) {
			seen[[2]string{filepath.Base(filepath.Dir(file)), match[1]}] = cmp.Or(match[2], "empty")
		}
	}
	return seen
}
