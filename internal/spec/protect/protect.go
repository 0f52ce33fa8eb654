// Package protect owns the settings of updates that a fleet can supply: their names, their default values, and which value applies. A door
// copies the fleet's defaults into each protected DaemonSet, so every reader needs only the DaemonSet's annotations.
package protect

import (
	"slices"
	"strings"
)

const prefix = "picket.io/"

// These are the annotations that can have a default. Package daemonset documents them.
const (
	// Annotation, if "true", supplies the defaults to a DaemonSet. If it is "false", the fleet's defaults do not apply.
	Annotation = prefix + "protect"
	// Waves lists label selectors, separated by ";", for updating one group of hosts after another. A host belongs to the first selector
	// that matches; all other hosts are the last wave. Any wave can also be a percentage, and the first a number of hosts.
	Waves = prefix + "waves"
	// WaveSoak is how long a wave's pods must be available before the next wave begins: one duration per wave, separated by ",". The last
	// duration applies to all remaining waves. A wave with the value Hold waits for a promotion.
	WaveSoak = prefix + "wave-soak"
	// OnFailure is Halt or Rollback: what happens if a host is stuck in its turn. Without protection, Halt is the default.
	OnFailure = prefix + "on-failure"
	// MaxRestarts (default 5) is how often a new pod may be disrupted before it has completed a soak time.
	MaxRestarts = prefix + "max-restarts"
	// RestartOnConfig, if "true", makes a change of a ConfigMap or Secret that the template refers to start an update.
	RestartOnConfig = prefix + "restart-on-config"
	// Deadline (seconds, default 600) is how long a host's turn may take before the host counts as stuck.
	Deadline  = prefix + "progress-deadline"
	OnAnomaly = prefix + "on-anomaly" // see AnomalyPolicy
)

// Namespace and ConfigMap name the object with the fleet's defaults. Its keys are the results of Name.
const (
	Namespace = "kube-system"
	ConfigMap = "picket-defaults"
)

// builtIn has the values of a protected DaemonSet that neither it nor the fleet sets.
var builtIn = []struct{ key, value string }{
	{Annotation, ""},
	{Waves, "1 host; 10%"},
	{WaveSoak, "2m, 1m"},
	{OnFailure, "Rollback"},
	{MaxRestarts, "5"},
	{RestartOnConfig, "true"},
	{Deadline, ""},
	{OnAnomaly, ""},
}

// Keys returns the annotations that can have a default.
func Keys() (keys []string) {
	for _, setting := range builtIn {
		keys = append(keys, setting.key)
	}
	return keys
}

// Name returns an annotation's key without its prefix, because the key of a ConfigMap cannot contain a slash.
func Name(key string) string { return strings.TrimPrefix(key, prefix) }

// KeyOf is the inverse of Name. ok is false if the annotation cannot have a default.
func KeyOf(name string) (key string, ok bool) {
	return prefix + name, slices.Contains(Keys(), prefix+name)
}

// Get returns the value that applies to a DaemonSet: its own annotation, or else the default. It is "" if there is neither.
func Get(annotations map[string]string, key string) string {
	if value, given := annotations[key]; given || optsOut(annotations) {
		return value
	}
	return field(annotations[AnnotationCopy], Name(key))
}

// RollsBack reports whether a failed update of the DaemonSet is rolled back automatically.
func RollsBack(annotations map[string]string) bool {
	return strings.EqualFold(Get(annotations, OnFailure), "Rollback")
}

func optsOut(annotations map[string]string) bool {
	return strings.EqualFold(annotations[Annotation], "false")
}

// IsOn reports whether a DaemonSet is protected.
func IsOn(annotations map[string]string) bool {
	return strings.EqualFold(Get(annotations, Annotation), "true")
}

// IsFromFleet reports whether a setting applies only because the whole fleet is protected.
func IsFromFleet(annotations map[string]string, key string) bool {
	return annotations[key] == "" && annotations[Annotation] == "" && Get(annotations, key) != ""
}

// Values maps annotations to their defaults.
type Values map[string]string

// ProtectsFleet reports whether the values apply to every DaemonSet that does not opt out.
func (v Values) ProtectsFleet() bool { return strings.EqualFold(v[Annotation], "true") }

// OfConfigMap returns the fleet's defaults from the data of a valid ConfigMap, with the built-in values for the keys that it lacks.
func OfConfigMap(data map[string]string) Values {
	values := Values{}
	for _, setting := range builtIn {
		if value, given := data[Name(setting.key)]; given {
			values[setting.key] = strings.TrimSpace(value)
		} else if setting.value != "" {
			values[setting.key] = setting.value
		}
	}
	if !values.ProtectsFleet() {
		delete(values, Annotation)
	}
	return values
}

// For returns the defaults that apply to a DaemonSet; nil if it is not protected.
func (v Values) For(annotations map[string]string) Values {
	if optsOut(annotations) || (!v.ProtectsFleet() && !strings.EqualFold(annotations[Annotation], "true")) {
		return nil
	}
	return v
}

// These are the sources of a Setting.
const (
	SourceOwn     = "DaemonSet"
	SourceDefault = "Default"
)

// Setting is a value that applies to a DaemonSet.
type Setting struct {
	Annotation string `json:"annotation"`
	Value      string `json:"value"`
	Source     string `json:"source"`
}

// Settings returns the settings of a protected DaemonSet; nil for any other, whose annotations show all of its settings.
func Settings(annotations map[string]string) (settings []Setting) {
	if !IsOn(annotations) {
		return nil
	}
	for _, key := range Keys() {
		if value, given := annotations[key]; given {
			settings = append(settings, Setting{key, value, SourceOwn})
		} else if value := Get(annotations, key); value != "" {
			settings = append(settings, Setting{key, value, SourceDefault})
		}
	}
	return settings
}

// Describe returns a text such as `waves "1 host; 10%" (default), wave-soak "10m"`. It omits Annotation.
func Describe(settings []Setting) string {
	var parts []string
	for _, s := range settings {
		switch text := Name(s.Annotation) + ` "` + s.Value + `"`; {
		case s.Annotation == Annotation:
		case s.Source == SourceDefault:
			parts = append(parts, text+" (default)")
		default:
			parts = append(parts, text)
		}
	}
	return strings.Join(parts, ", ")
}
