// Package charts has the values with which vendors' Helm charts run on picket.
package charts

import "embed"

// Values has one file for each chart that needs values. Its name is that of the chart, with the suffix ".yaml".
// fluentd-host-logs.yaml is an optional addition.
//
//go:embed *.yaml
var Values embed.FS
