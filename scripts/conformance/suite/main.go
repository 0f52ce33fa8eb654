//go:build conformance

// Command suite contains Kubernetes' end-to-end specs for DaemonSets, pods and volumes. It lists them, or runs one of them. It is a module
// of its own, because picket's module must not depend on k8s.io/kubernetes.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"os"
	"regexp"

	"github.com/onsi/ginkgo/v2"
	"github.com/onsi/ginkgo/v2/types"
	"github.com/onsi/gomega"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"
	_ "k8s.io/kubernetes/test/e2e/apps"
	_ "k8s.io/kubernetes/test/e2e/common/node"
	_ "k8s.io/kubernetes/test/e2e/common/storage"
	"k8s.io/kubernetes/test/e2e/framework"
	_ "k8s.io/kubernetes/test/e2e/framework/node/init" // as in Kubernetes, a spec fails if it leaves a node not ready
	"sigs.k8s.io/yaml"
)

const description = "e2e"

func main() {
	list := flag.Bool("list-specs", false, "print the name, file and labels of all specs as JSON")
	name := flag.String("spec", "", "the full name of the spec to run")
	result := flag.String("result", "", "the file that receives the spec's state and failure as JSON")
	framework.RegisterCommonFlags(flag.CommandLine)
	framework.RegisterClusterFlags(flag.CommandLine)
	flag.Parse()
	framework.TestContext.IPFamily = "ipv4"
	framework.NewFrameworkExtensions = append(framework.NewFrameworkExtensions, func(f *framework.Framework) {
		f.DumpAllNamespaceInfo = dumpNamespace
	})
	framework.AfterReadingAllFlags(&framework.TestContext)
	if *list {
		listSpecs()
		return
	}
	// This must follow AfterReadingAllFlags, whose dry run reports every spec as passed.
	ginkgo.ReportAfterEach(func(report ginkgo.SpecReport) {
		if report.FullText() == *name {
			check(os.WriteFile(*result, encode(map[string]string{"state": report.State.String(), "message": report.Failure.Message}), 0o644))
		}
	})
	gomega.RegisterFailHandler(framework.Fail)
	suite, reporter := framework.CreateGinkgoConfig()
	suite.FocusStrings, suite.SkipStrings = []string{"^" + regexp.QuoteMeta(description+" "+*name) + "$"}, nil
	ginkgo.RunSpecs(exitOnFailure{}, description, suite, reporter)
}

func listSpecs() {
	var specs []map[string]any
	for _, s := range ginkgo.PreviewSpecs(description).SpecReports.WithLeafNodeType(types.NodeTypeIt) {
		specs = append(specs, map[string]any{"name": s.FullText(), "file": s.LeafNodeLocation.FileName, "labels": s.Labels()})
	}
	_, err := os.Stdout.Write(encode(specs))
	check(err)
}

// dumpNamespace logs the events and pods of a failed spec. Kubernetes' own dump also queries each kubelet.
func dumpNamespace(ctx context.Context, f *framework.Framework, namespace string) {
	if events, err := f.ClientSet.CoreV1().Events(namespace).List(ctx, metav1.ListOptions{}); err == nil {
		for _, e := range events.Items {
			framework.Logf("event at %s for %s: %s: %s", e.LastTimestamp, e.InvolvedObject.Name, e.Reason, e.Message)
		}
	}
	if pods, err := f.ClientSet.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{}); err == nil {
		text, err := yaml.Marshal(pods.Items)
		check(err)
		framework.Logf("pods:\n%s", text)
	}
}

type exitOnFailure struct{}

func (exitOnFailure) Fail() { os.Exit(1) }

func encode(value any) []byte {
	text, err := json.Marshal(value)
	check(err)
	return text
}

func check(err error) {
	if err != nil {
		klog.Exit(err)
	}
}
