package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
)

// requiredValues are those that a chart needs on Kubernetes too, such as credentials.
var requiredValues = map[string]string{
	"crowdsec": "lapi.secrets.csLapiSecret=none,lapi.secrets.registrationToken=none,agent.lapiURL=http://lapi:8080,agent.lapiHost=lapi,agent.lapiPort=8080," +
		"agent.acquisition[0].namespace=default,agent.acquisition[0].podName=web,agent.acquisition[0].program=nginx",
	"datadog":                 "datadog.apiKey=none",
	"elastic-agent":           "outputs.default.type=ESPlainAuthAPI,outputs.default.api_key=none",
	"newrelic-infrastructure": "licenseKey=none,cluster=test",
	"newrelic-logging":        "licenseKey=none",
	"opentelemetry-collector": "image.repository=collector",
	"splunk-otel-collector":   "clusterName=test,splunkObservability.realm=none,splunkObservability.accessToken=none",
}

// installCharts installs and uninstalls every chart of a directory, with picket's values file if there is one. It returns their
// DaemonSets. No pod runs meanwhile, because the machines lack the images.
func installCharts(ctx context.Context, host *machine, helm, dir string) (cases []podCase, err error) {
	charts, _ := filepath.Glob(filepath.Join(dir, "*", "Chart.yaml"))
	if len(charts) == 0 {
		return nil, fmt.Errorf("-charts: %s has no directory with a Chart.yaml", dir)
	}
	for _, file := range charts {
		chart, _ := filepath.Abs(filepath.Dir(file))
		name := filepath.Base(chart)
		command := []string{helm, "--namespace=" + name}
		install := []string{"install", name, chart, "--create-namespace", "--skip-crds", "--set=" + requiredValues[name]}
		if values, missing := os.ReadFile("configs/charts/" + name + ".yaml"); missing == nil {
			err, install = errors.Join(err, host.write("/var/tmp/values.yaml", string(values))), append(install, "--values=/var/tmp/values.yaml")
		}
		if failure := host.do(ctx, slices.Concat(command, install)...); failure != nil {
			err = errors.Join(err, failure)
			continue
		}
		text, failure := host.run(ctx, append(command, "get", "manifest", name)...)
		found := casesOf("chart "+name, []byte(text), true)
		if len(found) == 0 {
			err = errors.Join(err, fmt.Errorf("the chart %s has no DaemonSet", name))
		}
		log.Printf("chart %s: installed", name)
		cases, err = append(cases, found...), errors.Join(err, failure, host.do(ctx, append(command, "uninstall", name)...))
	}
	return cases, err
}
