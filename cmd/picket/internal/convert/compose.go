package convert

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"
	"k8s.io/apimachinery/pkg/api/validate/content"
)

const (
	// dotEnv is the file with the values of a project's variables.
	dotEnv = ".env"
	// envFilesVariable lists the files that replace dotEnv, separated by commas.
	envFilesVariable = "COMPOSE_ENV_FILES"
)

// Compose converts a project. paths are its directory, or its files. If services is not empty, only these services are converted.
func Compose(ctx context.Context, paths, services []string, o Options) (*Result, error) {
	r := newResult(o, newOrigins())
	project, err := r.loadProject(ctx, paths)
	if err != nil {
		return nil, err
	}
	r.Project = project.Name
	if len(content.IsLabelValue(r.Project)) > 0 {
		r.Project = dnsLabel(r.Project)
	}
	file, all := project.ComposeFiles[0], project.AllServices()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		r.DaemonSets = append(r.DaemonSets, dnsLabel(name))
	}
	for _, name := range slices.Sorted(maps.Keys(project.Jobs)) {
		r.warn("%s: jobs.%s is left out. To run a command on every host, use picket each or a Job", file, name)
	}
	r.findConfidentialFiles(project, slices.Collect(maps.Values(all)))
	r.indexCommands()
	if len(services) == 0 {
		services = project.ServiceNames()
		for _, name := range project.DisabledServiceNames() {
			r.warn("the service %s is left out, because it has a profile. To convert it, set COMPOSE_PROFILES=%s", name, all[name].Profiles[0])
		}
	}
	if len(services) == 0 {
		return nil, fmt.Errorf("%s has no service to convert: add a service, or set COMPOSE_PROFILES", file)
	}
	for _, name := range services {
		service, ok := all[name]
		if !ok {
			return nil, fmt.Errorf("%s has no service %q, only: %s", file, name, strings.Join(slices.Sorted(maps.Keys(all)), ", "))
		}
		r.addService(source{project: project, spell: func(key string) string { return file + ": services." + name + "." + key }}, service)
		if r.exceeded != nil {
			break
		}
	}
	if len(all) > 1 {
		r.note(namesNote)
	}
	return r, r.finish()
}

// loadProject reads a project as docker compose does. Relative paths stay relative, and env files are not merged into the environment,
// because they become objects of their own.
func (r *Result) loadProject(ctx context.Context, paths []string) (*types.Project, error) {
	logrus.SetOutput(io.Discard)
	logrus.StandardLogger().ReplaceHooks(logrus.LevelHooks{})
	logrus.AddHook(loaderWarnings{r})
	details, err := r.readProject(paths)
	if err != nil {
		return nil, err
	}
	var files []string
	for _, file := range details.ConfigFiles {
		files = append(files, file.Filename)
	}
	project, err := r.loadFiles(ctx, details)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", strings.Join(files, ", "), err)
	}
	project.ComposeFiles = files
	return project, nil
}

// loadFiles is loader.LoadWithContext, with checkModel between its two steps.
func (r *Result) loadFiles(ctx context.Context, details types.ConfigDetails) (*types.Project, error) {
	if err := compileSchema(); err != nil {
		return nil, err
	}

	var options *loader.Options
	model, err := loader.LoadModelWithContext(ctx, details, func(o *loader.Options) {
		options = o
		o.ResolvePaths, o.Interpolate.Substitute = false, r.substitute
		o.SkipResolveEnvironment, o.SkipResolveLabels = true, true
		o.Profiles = strings.Split(strings.ReplaceAll(details.Environment[consts.ComposeProfiles], " ", ""), ",")
		if name := details.Environment[consts.ComposeProjectName]; name != "" {
			o.SetProjectName(name, true)
		} else {
			o.SetProjectName(loader.NormalizeProjectName(filepath.Base(details.WorkingDir)), false)
		}
	})
	if err != nil {
		return nil, err
	}
	if err := r.checkModel(model); err != nil {
		return nil, err
	}
	return loader.ModelToProject(model, options, details)
}

// readProject reads the variables and the compose files of a project.
func (r *Result) readProject(paths []string) (details types.ConfigDetails, err error) {
	dir, commandDir := filepath.Dir(paths[0]), "." // commandDir is where docker compose would run
	isWhole := len(paths) == 1 && isDirectory(paths[0])
	if isWhole {
		dir, commandDir = paths[0], paths[0]
	}
	details.WorkingDir, err = filepath.Abs(dir)
	if err != nil {
		return details, err
	}
	details.Environment, err = r.readEnvironment(dir, commandDir)
	if err != nil {
		return details, err
	}
	if isWhole {
		paths, err = r.filesOfDirectory(dir, details.Environment)
		if err != nil {
			return details, err
		}
	} else if override := overrideOf(paths[0]); override != "" && len(paths) == 1 {
		r.warn("%s is not read. To merge it, pass both files, or their directory", override)
	}
	reader := newProjectReader(r.budget)
	if err := reader.read(paths, scope{dir, details.Environment}); err != nil {
		return details, err
	}
	r.isNamed = details.Environment[consts.ComposeProjectName] != ""
	for _, path := range paths {
		file := reader.files[path]
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Filename: path, Content: file.text})
		for _, document := range file.documents {
			r.isNamed = r.isNamed || document["name"] != nil
		}
	}
	return details, nil
}

// filesOfDirectory returns the compose files of a project's directory, and warns about those that are read differently or not at all.
func (r *Result) filesOfDirectory(dir string, environment types.Mapping) ([]string, error) {
	separator := cmp.Or(environment[consts.ComposePathSeparator], string(filepath.ListSeparator))
	paths, err := filesIn(dir, environment[consts.ComposeFilePath], separator)
	if err != nil {
		return nil, err
	}
	if first := filepath.Dir(paths[0]); !sameFile(first, dir) {
		r.warn("the project's directory is %s, but docker compose would use %s for relative paths, %s and the project's name. For that, pass "+
			"the files of %s by name", dir, first, dotEnv, consts.ComposeFilePath)
	}
	if manifests := manifestsIn(dir); len(manifests) > 0 {
		r.warn("%s is a compose project, so these manifests in it are not read: %s. Pass them by name", dir, strings.Join(manifests, ", "))
	}
	return paths, nil
}

// readEnvironment returns the variables of this process, and further ones from the file .env of a directory or from the files that
// replace it. Their paths are relative to commandDir.
func (r *Result) readEnvironment(dir, commandDir string) (types.Mapping, error) {
	environment := types.NewMapping(os.Environ())
	var paths []string
	for _, name := range strings.FieldsFunc(environment[envFilesVariable], func(c rune) bool { return c == ',' }) {
		paths = append(paths, pathIn(commandDir, name))
	}
	if len(paths) == 0 {
		if disabled, _ := strconv.ParseBool(environment[consts.ComposeDisableDefaultEnvFile]); disabled {
			return environment, nil
		}
		return r.addEnvFiles(environment, defaultEnvFiles(dir))
	}
	for _, path := range paths {
		r.markConfidential(path)
	}
	environment, err := r.addEnvFiles(environment, paths)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", envFilesVariable, err)
	}
	return environment, nil
}

// substitute replaces the variables in a value of a compose file, and records which variables the project uses.
func (r *Result) substitute(text string, lookup template.Mapping) (string, error) {
	r.isSubstituting = true
	defer func() { r.isSubstituting = false }()
	variables := types.Mapping{}
	for _, name := range referencesIn(text) {
		if value, set := lookup(name); set {
			variables[name] = value
		}
	}
	result, err := template.Substitute(text, lookup)
	r.record(result, expansion{text, variables})
	return result, err
}

// loaderWarnings receives what compose-go logs, such as the names of variables that are not set.
type loaderWarnings struct{ *Result }

func (loaderWarnings) Levels() []logrus.Level { return logrus.AllLevels[:logrus.WarnLevel+1] }

func (w loaderWarnings) Fire(entry *logrus.Entry) error {
	if !w.isSubstituting && unsetWarning.MatchString(entry.Message) {
		return nil // it is about an env file of an include, which readDotEnv has reported without the name
	}
	w.warn("%s", entry.Message)
	return nil
}
