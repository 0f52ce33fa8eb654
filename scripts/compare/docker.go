package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/pkg/cap"
	"github.com/distribution/reference"
	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/picketd/picket/runtime/runtimetest"
)

// projectDir is the directory of a host from which both systems get the files of a case.
const projectDir = "/var/tmp/project"

// listedForDocker matches the differences on docs/reference/docker.md and docs/design/compose.md, in the form
// "subject: picket's value | Docker's value".
var listedForDocker = regexp.MustCompile(`^(` + strings.Join([]string{
	`cgroup cpu/cpu.shares: \[102 \] \| \[1024 \]`, // deploy.resources.reservations.cpus
	`cgroup memory/memory.memsw.limit_in_bytes: \[50331648 \] \| \[100663296 \]`,
	`namespace cgroup: host \| own`, `mount /sys/fs/cgroup/\w+: .* master \| .*`,
	`resolver: .* \| \[nameserver 127.0.0.11 .*`,
	`(mount|size) /dev/other: .*`,
	`mount /(anonymous|declared-volume|new|owned|var/log/datadog|var/run/s6): \w+ rw,relatime \| \w+ rw,relatime (master|shared)`,
	`mount /sbin/docker-init: \w+ ro,relatime \| \w+ ro,relatime master`,                 // nothing can be mounted below a file
	`mount (/run/secrets/password|/etc/conf.d|/etc/\w+.key): tmpfs ro,\S+ \| \w+ ro,\S+`, // that directory has the file of a secret
	`file /etc/readable.key: -rw-r--r-- 0:0 \| -rw------- 1000:0`,
	`env PICKET_ARG_\w+: .* \| none`,

	// Debian's Docker 20.10 differs from later releases.
	`mount /host/\S+: \S+ ro,.* \| \S+ rw,.*`,
	`process Cap\w+: 000001ff\w+ \| 0000003f\w+`,
	`mount /proc/interrupts: .* \| none`,
	`cgroup devices/devices.list: .* c 5:0 rwm c 5:2 rwm \] \| .* c 5:0 rwm c 5:1 rwm c 5:2 rwm \]`,
}, "|") + `)$`)

// dockerCase is one container, as a command of Docker and as the arguments of picket create daemonset.
type dockerCase struct{ name, docker, picket string }

// dockerHost has picketd and dockerd.
type dockerHost struct {
	*machine
	fleet *fleet
}

// compareDocker runs docker run lines and compose services under picket and under Docker, on one host, and fails for every difference
// that is not listed. Then it tries the published lines and files.
func compareDocker(ctx context.Context, o options) (err error) {
	f, err := startFleet(ctx, contenders[0], o)
	defer func() { err = errors.Join(f.explain(ctx, err), f.close()) }()
	if err != nil {
		return err
	}
	h := dockerHost{f.hosts[0], f}
	cases, err := h.prepare(ctx, "scripts/compare/docker")
	if err != nil {
		return err
	}
	report := differences{listed: listedForDocker}
	for i, c := range cases {
		theirs, err := h.underDocker(ctx, c)
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		ours, err := h.underPicket(ctx, fmt.Sprint("case-", i), c.picket)
		if err != nil {
			log.Printf("%s: %v", c.name, err)
		}
		report.add(podCase{name: c.name, mustStart: true}, ours, theirs)
	}
	if err := h.compareLifecycle(ctx, &report); err != nil {
		return err
	}
	return errors.Join(report.verdict(), h.checkFlags(ctx), h.tryPublished(ctx, o.published))
}

// dockerProbeImage adds what flags can override, and a directory that a named volume copies.
func dockerProbeImage(image runtimetest.Image) runtimetest.Image {
	image.Config = v1.Config{Entrypoint: []string{"/probe"}, Cmd: []string{"default"}, Env: []string{"INSPECT_DOCKER=1"}}
	image.Config.Volumes = map[string]struct{}{"/declared-volume": {}}
	image.Files["/owned/file"] = runtimetest.File{Content: []byte("of the image"), Mode: 0o640}
	return image
}

func (h dockerHost) shell(ctx context.Context, line string) (string, error) {
	return h.run(ctx, "bash", "-c", "cd "+projectDir+" && "+line)
}

// useProject replaces the files in projectDir.
func (h dockerHost) useProject(dir string) error {
	return errors.Join(os.RemoveAll(h.dir+projectDir), os.CopyFS(h.dir+projectDir, os.DirFS(dir)), h.fixModes())
}

// fixModes gives the files the modes of a checkout, whatever the umask. A key belongs to the user 1000 alone.
func (h dockerHost) fixModes() error {
	_, err := h.shell(context.Background(), "chmod -R u=rwX,go=rX . && find . -name '*.key' -exec chmod 600 {} + -exec chown 1000 {} +")
	return err
}

// prepare starts dockerd, and returns the cases of a directory.
func (h dockerHost) prepare(ctx context.Context, dir string) (cases []dockerCase, err error) {
	lines, err := os.ReadFile(filepath.Join(dir, "lines"))
	if err := errors.Join(err, h.useProject(dir), h.startDockerd(ctx)); err != nil {
		return nil, err
	}
	if err := h.loadStandIns(ctx); err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(lines)) {
		line = strings.TrimSpace(line)
		if !strings.HasPrefix(line, "#") {
			forDocker := strings.ReplaceAll(line, "bind-recursive=disabled", "bind-nonrecursive") // its name in Docker 20.10
			cases = append(cases, dockerCase{line, "docker run --detach " + forDocker, "inspect " + line})
		}
	}
	services, err := h.shell(ctx, "docker-compose config --services")
	for name := range strings.FieldsSeq(services) {
		cases = append(cases, dockerCase{
			"service " + name, "docker-compose up --detach --no-deps " + name + " >&2 && docker-compose ps --quiet " + name, "--from-compose=compose.yaml " + name,
		})
	}
	return cases, err
}

// startDockerd makes dockerd leave out the capabilities that this machine lacks. Otherwise it could start no privileged container.
func (h dockerHost) startDockerd(ctx context.Context) error {
	const wrapper = "/var/tmp/runc"
	held, err := cap.Current()
	script := "#!/bin/sh\n"
	for _, name := range cap.Known() {
		if !slices.Contains(held, name) {
			script += `[ ! -f config.json ] || sed -i 's/,"` + name + `"//g' config.json` + "\n"
		}
	}
	if err := errors.Join(err, os.WriteFile(h.dir+wrapper, []byte(script+`exec runc "$@"`), 0o755)); err != nil {
		return err
	}
	return startDockerd(ctx, h.machine, "--add-runtime=wrapped="+wrapper, "--default-runtime=wrapped")
}

var dockerLogLine = regexp.MustCompile(`(?m)^(.*)\t(.*?)\r?$`)

func factsOfDockerLog(text string) facts {
	seen := facts{}
	for _, match := range dockerLogLine.FindAllStringSubmatch(text, -1) {
		seen[[2]string{"", match[1]}] = match[2]
	}
	return seen
}

func (h dockerHost) underDocker(ctx context.Context, c dockerCase) (seen facts, err error) {
	id, err := h.shell(ctx, c.docker)
	if err != nil {
		return nil, err
	}
	err = await(ctx, 100*time.Millisecond, func() error {
		out, err := h.run(ctx, "docker", "logs", id)
		seen = factsOfDockerLog(out)
		return errors.Join(err, checkStarted(seen))
	})
	return h.comparable(seen), errors.Join(err, h.do(ctx, "docker", "rm", "--force", "--volumes", id))
}

func checkStarted(seen facts) error {
	for key := range seen {
		if key[1] == "started" {
			return nil
		}
	}
	return errors.New("not started")
}

// create returns the command that creates a DaemonSet for this host, without its arguments.
func (h dockerHost) create(namespace string) string {
	return "picket create daemonset --namespace=" + namespace + " --node-selector=kubernetes.io/hostname=" + h.name + " "
}

func (h dockerHost) underPicket(ctx context.Context, namespace, arguments string) (facts, error) {
	if _, err := h.shell(ctx, "picket create namespace "+namespace+" && "+h.create(namespace)+arguments); err != nil {
		return nil, err
	}
	return h.awaitFacts(ctx, namespace)
}

// awaitFacts waits until the pod of a namespace has printed its facts, and deletes its DaemonSet.
func (h dockerHost) awaitFacts(ctx context.Context, namespace string) (seen facts, err error) {
	waiting, cancel := context.WithTimeout(ctx, stepTimeout/3)
	defer cancel()
	if await(waiting, 100*time.Millisecond, func() error {
		seen = h.readFacts(namespace)
		return checkStarted(seen)
	}) != nil {
		why, _ := h.run(ctx, "picket", "get", "events", "--namespace="+namespace, "--field-selector=type=Warning", "--output=jsonpath={.items[*].message}")
		err = fmt.Errorf("does not start: %.500s", why)
	}
	if err := errors.Join(err, h.do(ctx, "picket", "delete", "daemonsets", "--all", "--namespace="+namespace, "--cascade=foreground")); err != nil {
		return nil, err
	}
	return h.comparable(seen), nil
}

// chosenName matches the names and addresses that a system chooses.
var chosenName = regexp.MustCompile(`\b[0-9a-f]{12}\b|\b[a-z]+-[a-z0-9]{5}\b|172\.\d+\.\d+\.\d+`)

// comparable removes the container's name from the facts, and tells the host's namespaces from others.
func (h dockerHost) comparable(seen facts) facts {
	result := facts{}
	for key, value := range seen {
		if kind, ok := strings.CutPrefix(key[1], "namespace "); ok {
			ofHost, _ := os.Readlink("/proc/" + h.pid() + "/ns/" + kind) // the machine runs
			value = map[bool]string{true: "host", false: "own"}[value == ofHost]
		} else if strings.Contains(strings.ToLower(key[1]), "host") {
			value = chosenName.ReplaceAllString(value, "*")
		}
		result[[2]string{"", key[1]}] = cmp.Or(value, "empty")
	}
	return result
}

// tryPublished converts the file run.sh or compose.yaml of each subdirectory unchanged, and starts it with the probe as its image.
func (h dockerHost) tryPublished(ctx context.Context, dir string) (failed error) {
	const atLeast = 12
	if dir == "" {
		fmt.Println("No published lines were tried: set PICKET_DOCKER_LINES.")
		return nil
	}
	files, _ := filepath.Glob(dir + "/*/run.sh")
	composeFiles, _ := filepath.Glob(dir + "/*/compose.yaml")
	files, started := append(files, composeFiles...), 0
	for i, file := range files {
		namespace, line := fmt.Sprint("published-", i), `sudo() { "$@"; }; docker() { create daemon docker "$@"; }; . ./run.sh`
		if filepath.Base(file) == "compose.yaml" {
			line = "create --from-compose=compose.yaml"
		}
		if err := h.useProject(filepath.Dir(file)); err != nil {
			return err
		}
		define := "create() { " + h.create(namespace) + `$flags "$@"; }; `
		images, err := h.shell(ctx, define+`flags='--dry-run=client -o jsonpath={..image}'; `+line)
		if err != nil {
			fmt.Printf("%s is refused: %v\n", filepath.Base(filepath.Dir(file)), err)
			continue
		}
		if err = h.tagProbe(ctx, images); err == nil {
			_, err = h.shell(ctx, "picket create namespace "+namespace+"; "+define+line)
		}
		if err == nil {
			_, err = h.awaitFacts(ctx, namespace)
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", file, err))
			continue
		}
		started++
	}
	fmt.Printf("%d of %d published lines and files start unchanged\n", started, len(files))
	if started < atLeast {
		failed = errors.Join(failed, fmt.Errorf("at least %d must start", atLeast))
	}
	return failed
}

func (h dockerHost) tagProbe(ctx context.Context, image string) error {
	name, err := reference.ParseDockerRef(image)
	if err != nil {
		return err
	}
	return h.do(ctx, "ctr", "--namespace=picket", "images", "tag", "--force", probeImage, name.String())
}
