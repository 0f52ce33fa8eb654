package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"github.com/spf13/viper"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/sys/file"
	"github.com/picketd/picket/internal/text/typo"
)

const (
	defaultFile = "/etc/picket/picketd.yaml"
	configFlag  = "config"
	configEnv   = "PICKET_CONFIG"
	// maxFile is the greatest size of a configuration file, in bytes.
	maxFile = 1 << 20
)

// configSource reads the configuration from the command line, the environment and a file.
type configSource struct {
	flags      *pflag.FlagSet
	hostname   func() (string, error)
	exists     func(path string) bool
	findLogger func() string // the path of picket-logger, "" for none
	// ignoredKeys are unknown keys that the agent ignored at its start. They may come from a newer release that was installed here
	// before.
	ignoredKeys []string
}

// defaultConfig returns picketd's static defaults.
func defaultConfig() agent.Config {
	c := agent.DefaultConfig()
	c.PodAPI.Address = agent.DefaultPodAPIAddress
	return c
}

// newSource adds a flag for every key.
func newSource(flags *pflag.FlagSet) *configSource {
	flags.SortFlags = false // in the order of the file
	flags.String(configFlag, "", "configuration file (also "+configEnv+"; default "+defaultFile+", which may be missing)")
	defaults := defaultConfig()
	for _, k := range keys {
		flags.Var(&flagValue{key: k, text: k.format(k.get(&defaults))}, k.name, k.help)
		if k.kind.Kind() == reflect.Bool {
			flags.Lookup(k.name).NoOptDefVal = "true"
		}
	}
	return &configSource{flags: flags, hostname: os.Hostname, exists: fileExists, findLogger: findLogger}
}

// normalizeFlagName lets users write --datadir for --dataDir.
func normalizeFlagName(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	for _, k := range keys {
		if strings.EqualFold(k.name, name) {
			name = k.name
		}
	}
	return pflag.NormalizedName(name)
}

// fileExists reports whether a file exists, even if its directory may not be read.
func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// findLogger returns the path of the picket-logger beside this program, else of the one in $PATH.
func findLogger() string {
	const name = "picket-logger"
	if self, err := os.Executable(); err == nil && fileExists(filepath.Join(filepath.Dir(self), name)) {
		return filepath.Join(filepath.Dir(self), name)
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return ""
	}
	return path
}

// setFile sets the configuration file, as --config does. It returns an error if --config is already set.
func (s *configSource) setFile(path string) error {
	if f := s.flags.Lookup(configFlag); f.Changed {
		return fmt.Errorf("two configuration files are specified, %s and %s: specify only one", f.Value, path)
	}
	return s.flags.Set(configFlag, path)
}

// filePath returns the absolute path of the configuration file. named reports whether the user gave it: then the file must exist.
func (s *configSource) filePath() (path string, named bool, err error) {
	path, named = defaultFile, false
	if p := os.Getenv(configEnv); p != "" {
		path, named = p, true
	}
	if f := s.flags.Lookup(configFlag); f.Changed {
		path, named = f.Value.String(), true
	}
	path, err = filepath.Abs(path)
	if err != nil {
		err = fmt.Errorf("cannot determine the path of the configuration file: %w", err)
	}
	return path, named, err
}

// fileContent is the content of the configuration file at one point in time.
type fileContent struct {
	path string // "" if there is no file
	data []byte
}

// read reads the file. A missing file is an error only if the user named it.
func (s *configSource) read() (fileContent, error) {
	path, named, err := s.filePath()
	if err != nil {
		return fileContent{}, err
	}
	data, err := readFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !named:
		return fileContent{}, nil
	case err != nil:
		return fileContent{path: path}, err
	}
	return fileContent{path: path, data: data}, nil
}

// readFile reads regular files of at most maxFile bytes.
func readFile(path string) ([]byte, error) {
	data, err := file.ReadRegular(path, maxFile)
	switch {
	case errors.Is(err, file.ErrNotRegular):
		return nil, fmt.Errorf("%s: is not a regular file", path)
	case errors.Is(err, file.ErrTooLarge):
		return nil, fmt.Errorf("%s: is larger than %d MiB, the limit for a configuration file", path, maxFile>>20)
	case err != nil:
		return nil, fileError(path, err)
	}
	return data, nil
}

// fileError returns the error in the form of all problems: the file, then what is wrong.
func fileError(path string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	return fmt.Errorf("%s: cannot be read: %w", path, err)
}

// loadedConfig is a configuration with its warnings and problems.
type loadedConfig struct {
	config   agent.Config
	warnings []string
	problems []problem // none: the configuration is good
	invalid  bool      // it has problems other than missing files on the host
}

// resolve combines the file's content with the sources that override it, and checks the result.
func (s *configSource) resolve(c fileContent) loadedConfig {
	r := resolution{source: s, content: c, document: decode(c.data), bad: map[string]bool{}}
	r.config = defaultConfig()
	r.config.File, r.config.Version = c.path, version
	for _, found := range r.document.problems {
		p := problem{file: c.path, finding: found}
		if p.unknown && slices.Contains(s.ignoredKeys, p.key) {
			r.warnings = append(r.warnings, p.String())
			continue
		}
		r.problems = append(r.problems, p)
		r.bad[withoutIndex(p.key)] = true
	}
	r.config.Ignored = strings.Join(r.warnings, "; ")
	r.setKeys()
	r.warnings = slices.Concat(r.warnings, unknownEnvironment(os.Environ()), r.setHostDefaults())
	for _, p := range r.config.Check() {
		r.addProblem(p.Key, p.Text)
	}
	r.invalid = len(r.problems) > 0
	for _, p := range r.config.CheckFiles(s.exists) {
		r.addProblem(p.Key, p.Text)
	}
	r.warnings = append(r.warnings, r.config.CheckNamed()...)
	r.warnings = append(r.warnings, r.config.OIDC.Warnings()...)
	slices.SortStableFunc(r.problems, func(a, b problem) int { return cmp.Compare(a.line, b.line) })
	return r.loadedConfig
}

// loadInitial returns the configuration for the agent's start: the file or, if that is missing, empty or invalid, its last valid content.
// So a host that boots with a mistake in its file still runs its pods; the reloader reads the file soon after and rejects it. If there is
// no valid last content and unknown keys are the only problem, the file is used without them: a newer release may have written it.
func (s *configSource) loadInitial() (fileContent, loadedConfig, error) {
	now, err := s.read()
	l := s.resolve(now)
	if err == nil && !l.invalid && len(bytes.TrimSpace(now.data)) > 0 {
		return now, l, nil
	}
	path, _, _ := s.filePath()
	if data, ok := agent.LastConfig(l.config.DataDir, path); ok {
		last := fileContent{path: path, data: data}
		if kept := s.resolve(last); len(kept.problems) == 0 {
			return last, kept, nil
		}
	}
	if err == nil && !slices.ContainsFunc(l.problems, func(p problem) bool { return !p.unknown }) {
		for _, p := range l.problems {
			s.ignoredKeys = append(s.ignoredKeys, p.key)
		}
		l = s.resolve(now)
	}
	return now, l, err
}

// reread is agent.Config.Reread.
func (s *configSource) reread(assumed func(path string) bool) (agent.Config, error) {
	content, err := s.read()
	if err != nil {
		return agent.Config{}, err
	}
	next := *s
	next.exists = func(path string) bool { return assumed(path) || s.exists(path) }
	l := next.resolve(content)
	if len(l.problems) > 0 {
		err = errors.New(strings.Join(problemStrings(l.problems), "; "))
	}
	return l.config, err
}

// resolution is a configuration while it is being resolved.
type resolution struct {
	loadedConfig
	source   *configSource
	content  fileContent
	document document
	bad      map[string]bool // keys whose value is wrong already: other errors in them would not help the user
}

// addProblem adds a problem, with the source of the value.
func (r *resolution) addProblem(key, text string) {
	if !r.bad[withoutIndex(key)] {
		r.problems = append(r.problems, r.source.locateProblem(r.content, r.document, agent.Problem{Key: key, Text: text}))
	}
}

// setKeys sets every key to the value of the source with the highest priority.
func (r *resolution) setKeys() {
	v := r.source.newViper(r.document)
	for _, k := range keys {
		value, err := convertValue(k, v.Get(k.name))
		if err != nil {
			r.addProblem(k.name, err.Error())
			r.bad[k.name] = true
			continue
		}
		k.set(&r.config, value)
	}
}

// setHostDefaults sets the defaults that depend on the host.
func (r *resolution) setHostDefaults() (warnings []string) {
	hostname, _ := r.source.hostname() // without one, the check asks for a name
	warnings = r.config.FillIn(hostname, r.source.exists)
	if r.config.Runtime.LoggerPath == "" {
		r.config.Runtime.LoggerPath = r.source.findLogger()
	}
	if r.config.Runtime.LoggerPath == "" {
		r.addProblem("runtime.loggerPath", "picket-logger was not found in the directory of picketd or in $PATH: install it, or set this key to its path")
	}
	return warnings
}

// newViper returns a viper that resolves every key: flag, environment, file, default, in this order.
func (s *configSource) newViper(doc document) *viper.Viper {
	v := viper.New()
	defaults := defaultConfig()
	file := map[string]any{}
	for _, k := range keys {
		v.SetDefault(k.name, k.get(&defaults))
		_ = v.BindEnv(k.name, k.envName())              // fails only without a name
		_ = v.BindPFlag(k.name, s.flags.Lookup(k.name)) // fails only without a flag
		if value, ok := doc.values[k.name]; ok {
			setNested(file, strings.Split(k.name, "."), value)
		}
	}
	_ = v.MergeConfigMap(file) // never fails
	return v
}

// setNested sets a value in nested maps.
func setNested(m map[string]any, path []string, value any) {
	if len(path) == 1 {
		m[path[0]] = value
		return
	}
	section, ok := m[path[0]].(map[string]any)
	if !ok {
		section = map[string]any{}
		m[path[0]] = section
	}
	setNested(section, path[1:], value)
}

// convertValue returns a value with the key's type: flags and the environment give strings.
func convertValue(k key, value any) (any, error) {
	if text, ok := value.(string); ok {
		return k.parse(text)
	}
	return value, nil
}

// withoutIndex returns "node.taints" for "node.taints[0]".
func withoutIndex(key string) string {
	name, _, _ := strings.Cut(key, "[")
	return name
}

// locateProblem returns the problem with the source of its value.
func (s *configSource) locateProblem(c fileContent, doc document, p agent.Problem) problem {
	out := problem{file: c.path, finding: finding{key: p.Key, text: p.Text}}
	if p.Key == "hostname" { // it is in no file
		return problem{finding: out.finding}
	}
	name := withoutIndex(p.Key)
	for _, k := range keys {
		switch {
		case k.name != name:
		case s.flags.Changed(name):
			out.file = "flag --" + name
			return out
		case os.Getenv(k.envName()) != "":
			out.file = "environment " + k.envName()
			return out
		}
	}
	out.line = cmp.Or(doc.lines[p.Key], doc.lines[name])
	return out
}

// problem is an error in the configuration, with its location.
type problem struct {
	file string // or "flag --api.listen", or "environment PICKET_API_LISTEN"; "" for a default
	finding
}

func (p problem) String() string {
	var parts []string
	if p.file != "" && p.line > 0 {
		parts = append(parts, fmt.Sprintf("%s:%d", p.file, p.line))
	} else if p.file != "" {
		parts = append(parts, p.file)
	}
	if p.key != "" {
		parts = append(parts, p.key)
	}
	return oneLine(strings.Join(append(parts, p.text), ": "))
}

// unknownEnvironment returns warnings about environment variables that look like misspelt keys. Other variables that begin with
// PICKET_ do not belong to picketd.
func unknownEnvironment(environ []string) (warnings []string) {
	known := []string{configEnv}
	var sections []string
	for _, k := range keys {
		known = append(known, k.envName())
		if section, _, nested := strings.Cut(k.name, "."); nested {
			sections = append(sections, key{name: section}.envName()+"_")
		}
	}
	for _, e := range environ {
		name, _, _ := strings.Cut(e, "=")
		if !strings.HasPrefix(name, "PICKET_") || slices.Contains(known, name) {
			continue
		}
		inSection := slices.ContainsFunc(sections, func(s string) bool { return strings.HasPrefix(name, s) })
		if near, ok := typo.Nearest(name, known, maxTypos); ok {
			warnings = append(warnings, fmt.Sprintf("environment variable %s does not match a configuration key: did you mean %s?", name, near))
		} else if inSection {
			warnings = append(warnings, fmt.Sprintf("environment variable %s does not match a configuration key", name))
		}
	}
	return warnings
}
