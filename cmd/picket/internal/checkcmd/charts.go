package checkcmd

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/picketd/picket/configs/charts"
	"github.com/picketd/picket/internal/manifest"
)

var (
	// chartLabel matches a chart's name and version.
	chartLabel = regexp.MustCompile(`^(.+?)-v?\d+\.\d`)
	// chartSign matches a comment in a values file. It has a text that is in (for), or is missing from (without), the JSON of a
	// manifest that picket accepts, but that does not work.
	chartSign = regexp.MustCompile(`(?m)^# picket check suggests this file (for|without): (.+)$`)
)

// chartAdvice names the values file of each known chart in a manifest that was rendered without it.
func chartAdvice(file manifest.File) (advice []string) {
	names := map[string]bool{}
	for _, o := range file.Objects {
		if match := chartLabel.FindStringSubmatch(cmp.Or(o.GetLabels()["helm.sh/chart"], o.GetLabels()["chart"])); match != nil {
			names[match[1]] = true
		}
	}
	// Helm can install pods, which are usually a chart's tests.
	unsupported := slices.ContainsFunc(file.Skipped, func(s manifest.Skipped) bool { return s.Kind != "Pod" })
	for _, name := range slices.Sorted(maps.Keys(names)) {
		values, err := charts.Values.ReadFile(name + ".yaml")
		if err == nil && (unsupported || hasSign(file, values)) {
			advice = append(advice, fmt.Sprintf("the chart %s needs values to run on picket: pass --values=/usr/share/picket/charts/%[1]s.yaml to Helm "+
				"(configs/charts in picket's source)", name))
		}
	}
	return advice
}

func hasSign(file manifest.File, values []byte) bool {
	sign := chartSign.FindSubmatch(values)
	text, _ := json.Marshal(file.Objects) // they were decoded from JSON
	return sign != nil && bytes.Contains(text, sign[2]) == (string(sign[1]) == "for")
}
