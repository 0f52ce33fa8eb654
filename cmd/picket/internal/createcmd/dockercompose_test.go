//go:build realhost

package createcmd

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/manifest"
)

// generatedNames are few, so that the files of a project set and use the same variables. The last one looks like a credential.
var generatedNames = []string{"V_HOST", "V_URL", "V_MODE", "V_LEVEL", "V_TOKEN"}

// generator writes a random project. Each literal is unique, so that a value shows which line it comes from.
type generator struct {
	*rand.Rand
	files, shell map[string]string
	literals     int
}

func (g *generator) oneOf(texts ...string) string { return texts[g.IntN(len(texts))] }

func (g *generator) someNames() (names []string) {
	for _, i := range g.Perm(len(generatedNames))[:1+g.IntN(3)] {
		names = append(names, generatedNames[i])
	}
	return names
}

func (g *generator) literal() string {
	g.literals++
	return fmt.Sprint("w", g.literals)
}

// value returns a text with variables, without quotes and spaces.
func (g *generator) value() string {
	name := g.oneOf(generatedNames...)
	switch g.IntN(12) {
	case 0, 1:
		return g.literal()
	case 2:
		return g.oneOf("", "$$", "$$("+name+")", "$${"+name+"}")
	case 3:
		return "$" + name + "/" + g.value()
	case 4, 5, 6:
		return g.literal() + ".${" + name + "}"
	case 7:
		return "${" + name + ":-${" + g.oneOf(generatedNames...) + g.oneOf(":?", "?", ":-", "-", ":+", "+") + "unset}}"
	}
	return "${" + name + g.oneOf(":-", "-", ":+", "+") + g.literal() + "}" + g.value()
}

func (g *generator) envFile() (text string) {
	for _, name := range slices.Concat(g.someNames(), g.someNames()) {
		line := g.oneOf("%s=%s", "%s=%s", "%s=%s # comment", `%s="%s b"`, `%s="a\n%s\$"`, "%s='%s'", "export %s=%s", "%s: %s", "%s%.0s")
		text += fmt.Sprintf(line, name, g.value()) + g.oneOf("\n", "\n", "\r\n", "\n\n")
	}
	return text
}

func (g *generator) envFiles() (items []any) {
	for _, i := range g.Perm(5)[:1+g.IntN(3)] {
		all := []any{"base.env", "prod.env", "site.env", map[string]any{"path": "raw.env", "format": "raw"}, map[string]any{"path": "no.env", "required": false}}
		items = append(items, all[i])
	}
	return items
}

func (g *generator) environment() any {
	list, mapping := []string{}, map[string]any{}
	for _, name := range g.someNames() {
		if g.IntN(4) == 0 {
			list, mapping[name] = append(list, name), nil
		} else {
			value := g.value()
			list, mapping[name] = append(list, name+"="+value), value
		}
	}
	return []any{list, mapping}[g.IntN(2)]
}

func (g *generator) command() any {
	if g.IntN(2) == 0 {
		return []string{g.literal(), g.value(), "--flag=" + g.value()}
	}
	return fmt.Sprintf(`%s "%s" '--flag=%s b'`, g.literal(), g.value(), g.value())
}

func (g *generator) service() map[string]any {
	entrypoint := []any{g.command(), g.command(), "", []string{}, []string{""}}[g.IntN(5)]
	all := map[string]any{"env_file": g.envFiles(), "environment": g.environment(), "command": g.command(), "entrypoint": entrypoint}
	service := map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if g.IntN(3) > 0 {
			service[key] = all[key]
		}
	}
	return service
}

// wholeService has a command, because picket cannot know the one that an empty entrypoint would leave in the image.
func (g *generator) wholeService() map[string]any {
	service := g.service()
	service["image"], service["command"] = "daemon:1", g.command()
	return service
}

func (g *generator) write(path string, document map[string]any) {
	text, _ := json.Marshal(document)
	g.files[path] = string(text)
}

func generateProject(seed int) *generator {
	g := &generator{Rand: rand.New(rand.NewPCG(uint64(seed), 0)), files: map[string]string{}, shell: map[string]string{}}
	for _, dir := range []string{"", "sub/"} {
		for _, name := range []string{".env", "base.env", "prod.env", "site.env"} {
			g.files[dir+name] = g.envFile()
		}
		g.files[dir+"raw.env"] = fmt.Sprintf("%s=\"%s\"\n%s\n", g.oneOf(generatedNames...), g.value(), g.oneOf(generatedNames...))
	}
	if g.IntN(2) == 0 {
		g.shell[g.oneOf(generatedNames...)] = g.oneOf("", "shell")
	}
	if g.IntN(4) == 0 {
		g.shell["COMPOSE_ENV_FILES"] = g.oneOf("prod.env", "base.env,prod.env", "sub/.env,.env")
	} else if g.IntN(10) == 0 {
		g.files[".env"] += "COMPOSE_ENV_FILES=prod.env\n"
	}
	services := map[string]any{"a": g.wholeService()}
	document := map[string]any{"services": services}
	g.write("sub/compose.yaml", map[string]any{"services": map[string]any{"c": g.wholeService()}})
	other := g.service()
	switch g.IntN(4) {
	case 0:
		other["extends"], services["b"] = "a", other
	case 1:
		other["extends"], services["b"] = map[string]any{"file": "sub/compose.yaml", "service": "c"}, other
	case 2:
		document["include"], services["c"] = []string{"sub/compose.yaml"}, other
	default:
		document["include"] = []any{map[string]any{"path": "sub/compose.yaml", "env_file": []string{"base.env", "sub/prod.env"}}}
	}
	g.write("compose.yaml", document)
	if g.IntN(2) == 0 {
		g.write("compose.override.yaml", map[string]any{"services": map[string]any{"a": g.service()}})
	}
	return g
}

// process is what a container gets.
type process struct {
	Environment map[string]string
	Words       []string
	// KeepsEntrypoint means that the words follow the image's entrypoint.
	KeepsEntrypoint bool
}

// processesOfDocker reads the output of docker compose config, which writes each dollar sign twice.
func processesOfDocker(t *testing.T, output []byte) map[string]process {
	var config struct {
		Services map[string]struct {
			Environment         map[string]*string
			Entrypoint, Command []string
		}
	}
	if err := json.Unmarshal([]byte(strings.ReplaceAll(string(output), "$$", "$")), &config); err != nil {
		t.Fatal(err)
	}
	processes := map[string]process{}
	for name, s := range config.Services {
		p := process{map[string]string{}, slices.Concat(s.Entrypoint, s.Command), s.Entrypoint == nil}
		if slices.Equal(s.Entrypoint, []string{""}) { // dockerd takes it for no entrypoint
			p.Words = s.Command
		}
		for name, value := range s.Environment {
			if value != nil {
				p.Environment[name] = *value
			}
		}
		processes[name] = p
	}
	return processes
}

var podReference = regexp.MustCompile(`\$\$|\$\(\w+\)`)

// processesOfPods resolves the variables of the manifests by the rules of Kubernetes.
func processesOfPods(t *testing.T, manifests string) map[string]process {
	file, err := manifest.Decode("", []byte(manifests))
	if err != nil {
		t.Fatal(err)
	}
	processes, secrets := map[string]process{}, map[string]map[string][]byte{}
	for _, object := range file.Objects {
		if secret, ok := object.(*corev1.Secret); ok {
			secrets[secret.Name] = secret.Data
			continue
		}
		c := object.(*appsv1.DaemonSet).Spec.Template.Spec.Containers[0]
		p := process{Environment: map[string]string{}, KeepsEntrypoint: c.Command == nil}
		expand := func(text string) string {
			return podReference.ReplaceAllStringFunc(text, func(match string) string {
				if value, set := p.Environment[strings.Trim(match, "$()")]; set {
					return value
				}
				return strings.Replace(match, "$$", "$", 1)
			})
		}
		for _, from := range c.EnvFrom {
			for name, value := range secrets[from.SecretRef.Name] {
				p.Environment[name] = string(value)
			}
		}
		for _, variable := range c.Env {
			if variable.ValueFrom == nil {
				p.Environment[variable.Name] = expand(variable.Value)
				continue
			}
			ref := variable.ValueFrom.SecretKeyRef
			value, found := secrets[ref.Name][ref.Key]
			if !found {
				t.Errorf("%s needs the key %s, which the Secret %s lacks", variable.Name, ref.Key, ref.Name)
			}
			p.Environment[variable.Name] = string(value)
		}
		for _, word := range slices.Concat(c.Command, c.Args) {
			p.Words = append(p.Words, expand(word))
		}
		maps.DeleteFunc(p.Environment, func(name, _ string) bool { return strings.HasPrefix(name, "PICKET_ARG_") })
		processes[object.GetName()] = p
	}
	return processes
}

// A project that Docker Compose refuses, for example for a required variable, must be refused too, and does not count.
func TestRealDockerComposeConfig(t *testing.T) {
	const projects = 200
	program := os.Getenv("PICKET_DOCKER_COMPOSE")
	if program == "" {
		t.Skip("needs Docker Compose: use make compose-test")
	}
	home, accepted, refused := t.TempDir(), 0, 0
	for seed := 0; accepted < projects && seed < 3*projects; seed++ {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			g := generateProject(seed)
			for name, value := range g.shell {
				t.Setenv(name, value)
			}
			manifests, _, err := convertIn(t, g.files, "--from-compose=.")
			var stderr strings.Builder
			docker := exec.CommandContext(t.Context(), program, "config", "--format=json")
			docker.Env = append(os.Environ(), "HOME="+home, "DOCKER_CONFIG="+home, "DOCKER_HOST=unix://"+filepath.Join(home, "none.sock"))
			docker.Stderr = &stderr
			output, dockerErr := docker.Output()
			if (err == nil) != (dockerErr == nil) {
				t.Fatalf("picket: %v\ndocker: %v: %s\n%v\n%q", err, dockerErr, &stderr, g.shell, g.files)
			} else if err != nil {
				refused++
				return
			}
			accepted++
			if got, want := processesOfPods(t, manifests), processesOfDocker(t, output); !reflect.DeepEqual(got, want) {
				t.Errorf("picket: %+v\ndocker: %+v\n%v\n%q", got, want, g.shell, g.files)
			}
		})
	}
	if accepted < projects && accepted+refused > 1 { // -run can select one seed
		t.Errorf("only %d projects were valid", accepted)
	}
	t.Logf("%d projects were compared, and both programs refused %d", accepted, refused)
}
