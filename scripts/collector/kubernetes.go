//go:build collector && kubernetes

package main

import (
	"github.com/open-telemetry/opentelemetry-collector-contrib/processor/k8sattributesprocessor"
	"github.com/open-telemetry/opentelemetry-collector-contrib/receiver/kubeletstatsreceiver"
)

// These components have a build tag, because the Kubernetes libraries take minutes to compile.
func init() {
	receivers = append(receivers, kubeletstatsreceiver.NewFactory())
	processors = append(processors, k8sattributesprocessor.NewFactory())
}
