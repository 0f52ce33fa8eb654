//go:build ansible

package ansible

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/scripts/transcript"
)

var update = flag.Bool("update", false, "write the output of the playbooks to testdata")

const (
	// parser is a daemon that exits unless its configuration is good.
	parser = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: main
          image: registry.example/parser:1
          envFrom: [{configMapRef: {name: conf}}]
          command: [sh, -c, '[ $MODE = good ] || { echo "unknown mode $MODE"; exit 78; }; trap exit TERM; sleep 1d & wait']
`
	parserConfig = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: conf}\ndata: {MODE: good}\n"
	protection   = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: picket-defaults, namespace: kube-system}\n" +
		"data: {protect: 'true', waves: 1 host, wave-soak: 5s, max-restarts: '2'}\n"

	unprotect = "--extra-vars=picket_protect=false"

	// screen is how many lines at the end of a failed run must have its cause.
	screen = 25
	// timedOut is how the module wait reports that only its timeout has ended it.
	timedOut = "No progress for"
)

// What a user reads in each situation. The lines of progress depend on timing, so the transcripts in testdata are not compared as a whole.
func TestOutput(t *testing.T) {
	if !*update { // which sets a variable of the process
		besideOthers(t)
	}
	if !onControllerWithTranscripts(t) {
		return
	}
	f := newFleet(t, 3)
	f.serveImages("registry.example", "parser:1", "parser:2")
	f.shell("rm prod/manifests/*")
	f.write("prod/manifests/web.yaml", parser)
	f.write("prod/manifests/conf.yaml", parserConfig)
	f.play("site", twoDoors, noSettling, unprotect)

	f.write("prod/manifests/defaults.yaml", protection)
	f.checkOwnPlaybook()
	f.checkUpdates()
	f.checkHeldUpdate()
	f.checkMarker()
	f.checkFirstDeployments("protected")
	f.checkRemovedFile() // it also ends the protection
	f.checkFirstDeployments("unprotected")
	f.checkComposeProject()

	out := f.play("reboot", "--limit=host-03", "--extra-vars=picket_reboot_settle=1s")
	f.expectOutput("reboot", out, `host-03 +plain`, `host-03: rebooted`)
	f.refuseOutput(out, "dry run")
	f.checkRemovedDoor()
}

func (f *fleet) checkUpdates() {
	next := strings.Replace(parser, "parser:1", "parser:2", 1)
	f.write("prod/manifests/web.yaml", next)
	f.expectOutput("plan", f.push("--check", "--diff"),
		`(?m)^- +image: \S+:1\n\+ +image: \S+:2$`, `default/web will restart on 3 hosts, expected canary: host-03; an update takes more than 5s`)
	f.machines[0].Run("grep parser:1 /etc/picket/manifests.d/web.yaml")
	f.expectOutput("good-change", f.pushWithSoak(), `default/web: 3 of 3 pods are updated, 3 available`)

	f.write("prod/manifests/conf.yaml", strings.Replace(parserConfig, "good", "goood", 1))
	f.expectFailure("bad-configuration", `/conf\.yaml`, "host-03", "code 78", `(?m)^  \| unknown mode goood$`)
	f.write("prod/manifests/conf.yaml", parserConfig)

	f.write("prod/manifests/web.yaml", strings.Replace(parser, "parser:1", "parser:22", 1))
	f.expectFailure("bad-tag", `/web\.yaml`, "host-03", "parser:22.*not found")
	f.write("prod/manifests/web.yaml", next)
	f.push() // the failure that it corrects does not end this run
}

// checkHeldUpdate deploys a version of web that keeps running, but logs errors. Then it restores the file.
func (f *fleet) checkHeldUpdate() {
	good := f.shell("cat prod/manifests/web.yaml")
	f.write("prod/manifests/web.yaml", strings.NewReplacer(
		"{name: web}", "{name: web, annotations: {picket.io/on-anomaly: Hold}}",
		"sleep 1d & wait", `while sleep 1; do echo "error: connection refused"; done`,
	).Replace(good))
	out, err := f.try("site", onlyManifests, noSettling)
	if err == nil {
		f.t.Error("a run with a held update succeeds")
	}
	f.refuseOutput(out, timedOut)
	f.expectOutput("held-update", labtest.Tail(out, 2*screen),
		"host-03", "logging errors", `\| error: connection refused`, "picket rollout promote ds/web", `picket rollout undo ds/web|/web\.yaml`)
	f.write("prod/manifests/web.yaml", good)
	f.push()
}

// pushWithSoak is push for an update of web whose soak ends only when the run has printed its progress.
func (f *fleet) pushWithSoak() string {
	f.picket("annotate", "daemonset/web", "picket.io/wave-soak=10m")
	cmd := f.command("sh", "-c", `"$@" >run.log 2>&1`, "sh", ansiblePlaybook(), "-i", "inventory.yml", "picketd.picket.site", onlyManifests, noSettling)
	if err := cmd.Start(); err != nil {
		f.t.Fatal(err)
	}
	labtest.Eventually(f.t, 3*time.Minute, "the run prints its progress", func() error {
		out, err := os.ReadFile(filepath.Join(f.dir, "run.log"))
		if err == nil && !strings.Contains(string(out), "default/web: 1 of 3 pods are updated") {
			err = fmt.Errorf("it has printed:\n%s", out)
		}
		return err
	})
	f.picket("annotate", "daemonset/web", "picket.io/wave-soak-")
	err, out := cmd.Wait(), f.shell("cat run.log")
	if err != nil || strings.Contains(out, "FAILED") {
		f.t.Fatalf("the run fails: %v\n%s", err, out)
	}
	return out
}

func (f *fleet) checkFirstDeployments(kind string) {
	for _, c := range []struct{ name, from, to, cause string }{
		{"crash", "= good", "= best", `(?m)^  \| unknown mode good$`},
		{"tag", "parser:1", "parser:11", "parser:11.*not found"},
	} {
		name := kind + "-" + c.name
		f.write("prod/manifests/new.yaml", strings.NewReplacer("web", name, c.from, c.to).Replace(parser))
		f.expectFailure("first-"+name, `/new\.yaml`, `on host-0\d`, c.cause)
		f.shell("rm prod/manifests/new.yaml host-0[12]/root/etc/picket/manifests.d/new.yaml")
		f.picket("delete", "daemonset", name)
	}
}

func (f *fleet) checkOwnPlaybook() {
	f.write("own.yml", strings.Join(printedOn(f.t, designPage, "- name: Deploy the daemons"), "\n"))
	f.expectOutput("own-playbook", f.shell("ansible-playbook -i inventory.yml own.yml"), "will protect the fleet")
}

func (f *fleet) checkRemovedFile() {
	f.shell("rm prod/manifests/web.yaml")
	f.write("prod/manifests/defaults.yaml", strings.Replace(protection, "'true'", "'false'", 1))
	f.expectOutput("plan-of-a-removal", f.push("--check", "--diff", prune, unprotect),
		"default/web will be pruned", "picket-defaults will end the protection", "picket_protect will end the protection")
	f.expectOutput("removed-file", f.push(), "default/web will keep running", "still in the fleet: daemonset/default/web.*picket_prune=true")
}

// checkComposeProject deploys a project whose .env is vaulted, and then removes one of its services and a variable.
func (f *fleet) checkComposeProject() {
	const (
		service  = "  %s: {image: 'registry.example/parser:1', init: true, command: sleep 1d, environment: {DB_PASS: '${DB_PASS}'}, env_file: env}\n"
		projects = "--extra-vars=picket_compose_projects=~/prod/logs"
		vault    = "--vault-password-file=vault-password"
	)
	f.shell("mkdir prod/logs && echo key >vault-password && echo DB_PASS=hunter2 >prod/logs/.env && echo OLD=1 >prod/logs/env && " +
		"ansible-vault encrypt " + vault + " prod/logs/.env")
	f.write("prod/logs/compose.yaml", "services:\n"+fmt.Sprintf(service, "first")+fmt.Sprintf(service, "second"))
	out := f.push(projects, vault, "--diff")
	f.expectOutput("compose-project", out, "daemonset/default/second will be created from compose-logs.json")
	f.refuseOutput(out, "hunter2", "aHVudGVyM", "encrypt the file")

	f.write("prod/logs/env", "NEW=1\n")
	f.write("prod/logs/run", "#!/bin/sh\necho $DB_PASS $OLD $NEW\n")
	f.shell("ansible-vault encrypt " + vault + " prod/logs/run && chmod +x prod/logs/run")
	f.write("prod/logs/compose.yaml", "services:\n"+strings.Replace(fmt.Sprintf(service, "first"), "init:", "volumes: ['./run:/print:ro'], init:", 1))
	f.matchOutput(f.push(projects, vault, prune), "default/second was pruned")
	if got := f.picket("exec", "ds/first", "--", "/print"); got != "hunter2 1\n" {
		f.t.Errorf("a vaulted script prints the variables %q", got)
	}
}

// checkRemovedDoor leaves the door in the inventory. Then it uninstalls the fleet.
func (f *fleet) checkRemovedDoor() {
	f.play("remove_host", "--extra-vars=picket_remove=host-02")
	f.write("prod/manifests/conf.yaml", strings.Replace(parserConfig, "good", "good, MORE: new", 1))
	f.expectOutput("removed-door", f.push(), "Not in the fleet: host-02")
	f.shell("grep MORE host-01/root/etc/picket/manifests.d/conf.yaml && ! ls host-0[23]/root/etc/picket/manifests.d/*")
	f.uninstall()
}

// uninstall runs that playbook, which must leave nothing.
func (f *fleet) uninstall() {
	f.t.Helper()
	f.play("uninstall", "--extra-vars=picket_uninstall=true")
	for _, m := range f.machines {
		left := m.Run(`ctr --namespace picket tasks list --quiet; pidof picketd; find /var/lib/picket -type f 2>/dev/null
			ls -d /etc/picket /usr/bin/picket* /usr/local/bin/picket* /etc/systemd/system/picket* /var/cache/picket* 2>/dev/null || true`)
		if left != "" {
			f.t.Errorf("%s still has %s", m.Name, left)
		}
	}
}

// push updates the manifests, which must succeed.
func (f *fleet) push(args ...string) string {
	f.t.Helper()
	return f.play("site", append(args, onlyManifests, noSettling)...)
}

// expectOutput checks the output of a good run against regular expressions.
func (f *fleet) expectOutput(name, out string, patterns ...string) {
	f.t.Helper()
	f.keep(name, out)
	f.matchOutput(out, patterns...)
}

// expectFailure updates the manifests. picket's verdict must end the run, whose last lines must match the regular expressions.
func (f *fleet) expectFailure(name string, patterns ...string) {
	f.t.Helper()
	if isThorough() {
		defer f.measureDelay(name)()
	}
	out, err := f.try("site", onlyManifests, "--extra-vars=picket_patience=60")
	if err == nil {
		f.t.Errorf("%s: the run succeeds", name)
	}
	f.keep(name, out)
	f.refuseOutput(out, timedOut, "RETRYING", "non-zero return code")
	f.matchOutput(labtest.Tail(out, screen), patterns...)
}

// measureDelay watches for the next final problem. The returned function logs how long ago that was.
func (f *fleet) measureDelay(name string) func() {
	f.machines[0].Run(`rm -f /var/verdict; systemd-run --quiet --collect --unit=verdict sh -c '
		final() { picket status -o json | grep -q "final.: true"; }; while final; do sleep 1; done; until final; do sleep 1; done; touch /var/verdict'`)
	return func() {
		if verdict, err := os.Stat(filepath.Join(f.machines[0].Dir, "root/var/verdict")); err == nil {
			f.t.Logf("%s: the run has ended %.1f s after picket's verdict", name, time.Since(verdict.ModTime()).Seconds())
		}
		f.machines[0].Run("systemctl stop verdict 2>/dev/null || true")
	}
}

func isThorough() bool { return longtest.Soak() || os.Getenv(envTranscripts) != "" }

func (f *fleet) matchOutput(out string, patterns ...string) {
	f.t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(out) {
			f.t.Errorf("nothing matches %s in:\n%s", pattern, out)
		}
	}
}

func (f *fleet) refuseOutput(out string, texts ...string) {
	f.t.Helper()
	for _, text := range texts {
		if strings.Contains(out, text) {
			f.t.Errorf("the output has %q:\n%s", text, out)
		}
	}
}

// envTranscripts names the directory for new transcripts. It is in Go's cache, the only directory that a controller shares with this machine.
const envTranscripts = "PICKET_TRANSCRIPTS"

// onControllerWithTranscripts is labtest.OnController, and saves the transcripts if the test runs with -update.
func onControllerWithTranscripts(t *testing.T) bool {
	t.Helper()
	if *update {
		shared := filepath.Join(strings.TrimSpace(labtest.Exec(t, "go", "env", "GOCACHE")), fmt.Sprint("transcripts-", os.Getpid()))
		kept := "testdata/oldest"
		if os.Getenv("PICKET_ANSIBLE") != "" {
			kept = "testdata/newest"
		}
		labtest.Exec(t, "mkdir", "-p", shared, kept)
		t.Setenv(envTranscripts, shared)
		defer labtest.Exec(t, "sh", "-ec", `cp -r "$0"/. "$1"; rm -r "$0"`, shared, kept)
	}
	return labtest.OnController(t)
}

func (f *fleet) keep(name, out string) {
	f.t.Helper()
	dir := os.Getenv(envTranscripts)
	if dir == "" {
		return
	}
	text := strings.TrimSpace(transcript.Normalize(strings.ReplaceAll(out, f.dir, "~"))) + "\n"
	if err := os.WriteFile(filepath.Join(dir, name+".txt"), []byte(text), 0o644); err != nil {
		f.t.Fatal(err)
	}
}

// serveImages starts a registry on the controller, which the machines use for a registry's name.
func (f *fleet) serveImages(name string, images ...string) {
	f.t.Helper()
	f.serve(runtimetest.Image{}, name, images...)
}

// serve is serveImages for other content than busybox.
func (f *fleet) serve(content runtimetest.Image, name string, images ...string) {
	f.t.Helper()
	check := func(err error) {
		if err != nil {
			f.t.Fatalf("cannot serve the images: %v", err)
		}
	}
	registry, err := runtimetest.NewRegistryIn("", labtest.ControllerAddress+":0")
	check(err)
	f.t.Cleanup(func() { _ = registry.Close() })
	image, err := content.Build()
	check(err)
	for _, tag := range images {
		check(registry.Push(name+"/"+tag, image))
	}
	for _, m := range f.machines {
		check(registry.WriteHosts(filepath.Join(m.Dir, "root/etc/containerd/certs.d"), name))
	}
}
