package manifest

import (
	"slices"

	"k8s.io/apimachinery/pkg/util/validation/field"
	"sigs.k8s.io/yaml"
)

const falcoConfigKey = "falco.yaml"

// falcoPlugin is the part of a plugin's entry in Falco's configuration that selects containerd's sockets.
type falcoPlugin struct {
	Name       string `json:"name"`
	InitConfig struct {
		Engines struct {
			Containerd struct {
				Enabled *bool    `json:"enabled"`
				Sockets []string `json:"sockets"`
			} `json:"containerd"`
		} `json:"engines"`
	} `json:"init_config"`
}

func (p falcoPlugin) seesContainers() bool {
	engine := p.InitConfig.Engines.Containerd
	return (engine.Enabled == nil || *engine.Enabled) && len(engine.Sockets) > 0
}

// checkFalco warns if a ConfigMap lets Falco ask only the CRI for containers. The DaemonSet does not show this:
// it mounts containerd's socket in either case, and Falco runs without an error.
func (d *linter) checkFalco(data map[string]string) {
	text, ok := data[falcoConfigKey]
	if !ok || documentLimits.YAML([]byte(text)) != nil {
		return
	}
	var config struct {
		Plugins []falcoPlugin `json:"plugins"`
	}
	_ = yaml.Unmarshal([]byte(text), &config) // the init_config of another plugin may be a string; decoding continues after it
	if slices.ContainsFunc(config.Plugins, func(p falcoPlugin) bool { return p.Name == "container" && !p.seesContainers() }) {
		d.warn(field.NewPath("data").Key(falcoConfigKey), "picket does not run containers through the CRI, so Falco's alerts will not show the pod "+
			"and image: enable Falco's containerd engine with containerd's socket (in the Helm chart, keep the defaults of "+
			"collectors.containerEngine.engines.containerd)")
	}
}
