//go:build packages

package packaging

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/tutorial"
)

// checkoutPath is too long for the path of a socket.
const checkoutPath = "/home/dev/projects/infrastructure/evaluations/daemons-without-kubernetes/third-party/picket"

const listEnabledUnits = "ls /etc/systemd/system/*.wants"

// A user goes from a clone to an installed package.
func TestFirstRunWithSudo(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t, "dev")
	units := w.Run(t, listEnabledUnits)

	hints := w.makeRun("sudo make run")
	if now := w.Run(t, listEnabledUnits); now != units {
		t.Errorf("the enabled units were\n%s\nand now are\n%s", units, now)
	}
	export := hints[0] + "\n"
	w.shell(export + "picket status")
	w.tryBadChange(export)
	w.followHints(export, hints[1:])
	w.Nothing(t, listLabFiles)

	w.shell("make package && test -s dist/picketd-picket-*.tar.gz && sudo apt-get install -y ./dist/picket_*.deb")
	w.Until(t, "picket status")

	w.shell("sudo make fleet N=1")
	w.deleteCheckout()
}

// Root works in the checkout of another user, as in a container with a bind mount.
func TestFirstRunAsRoot(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t, "root")
	w.makeRun("make run")
	w.shell("make run | grep 'hello never stopped on host-02 and host-03'")
	w.shell("make package && make fleet-down")

	w.shell("mount --bind /bin/false /usr/bin/runc")
	w.shell("! make run >/tmp/output 2>&1; grep -A3 'in the log of host-01' /tmp/output | grep runc")
	w.shell("umount --lazy /usr/bin/runc")
	w.deleteCheckout()
}

// workstation is a container whose root is an overlay. It has no containerd, and the user dev has cloned this source.
type workstation struct {
	labtest.Container
	t    *testing.T
	user string // who types the commands
}

func newWorkstation(t *testing.T, user string) workstation {
	t.Helper()
	files := t.TempDir()
	labtest.Output(t, "..", "sh", "-ec", `cp "$1" "$0"
		git ls-files -z --cached --others --exclude-standard | tar --create --null --files-from=- --ignore-failed-read --file="$0/source.tar"`,
		files, labtest.Kubectl(t))

	w := workstation{t: t, user: user}
	w.Container = labtest.BootContainer(t, files, labtest.Disk{Prepare: readTestdata(t, "workstation.sh")})
	w.Run(t, `dpkg --purge containerd
		install /files/kubectl /usr/local/bin
		useradd --create-home dev
		echo 'dev ALL=NOPASSWD: ALL' >/etc/sudoers.d/dev
		mkdir -p `+checkoutPath+` && cd `+checkoutPath+`
		tar --extract --file=/files/source.tar
		git init --quiet && git add . && git -c user.name=dev -c user.email=dev@example.com commit --quiet --message=source
		chown -R dev: /home/dev`)
	w.shell("go env -w GOCACHE=/opt/cache GOMODCACHE=/opt/modules && mkdir -p ~/.cache/picket && cp -r /opt/tools ~/.cache/picket")
	return w
}

func readTestdata(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// shell runs commands in the checkout, and returns what a terminal would show. The last command must succeed.
func (w workstation) shell(script string) string {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Minute)
	defer cancel()
	began := time.Now()
	cmd := w.Command(ctx, "runuser", "-u", w.user, "--", "env", "--chdir="+checkoutPath, "bash", "-c", "PATH=$PATH:/usr/local/go/bin\n"+script)
	cmd.WaitDelay = time.Second // the timeout kills only nsenter
	out, err := cmd.CombinedOutput()
	w.t.Logf("%4.1f s  %s", time.Since(began).Seconds(), script)
	if err != nil {
		w.t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

// makeRun compares the output of make run with its transcript, and returns the commands that it suggests.
func (w workstation) makeRun(command string) (hints []string) {
	w.t.Helper()
	output := w.shell(command)
	transcript := tutorial.Step{Output: "...\n" + readTestdata(w.t, "make-run.txt")}
	if !transcript.Matches(output) {
		w.t.Fatalf("the output differs from testdata/make-run.txt:\n%s", output)
	}
	_, suggestions, _ := strings.Cut(output, "Try these commands next")
	for line := range strings.SplitSeq(suggestions, "\n") {
		if hint, isCommand := strings.CutPrefix(line, "  "); isCommand {
			hints = append(hints, hint)
		}
	}
	return hints
}

// tryBadChange follows that section of the README, and the advice in its error.
func (w workstation) tryBadChange(export string) {
	w.t.Helper()
	page, err := tutorial.ReadSection(readme, "Try a bad change")
	if err != nil {
		w.t.Fatal(err)
	}
	for _, step := range page.Steps {
		step.Output = strings.ReplaceAll(step.Output, "host-02", "host-01") // the canary of a fleet that has only doors
		if output := w.shell(export + step.Script); !step.Matches(output) {
			w.t.Errorf("the README has\n%s\nbut the output is\n%s", step.Output, output)
		}
	}
	w.shell(export + "picket rollout accept ds/clock && picket rollout status ds/clock && until picket status; do sleep 1; done")
}

// followHints runs each hint, and the command that its comment quotes.
func (w workstation) followHints(export string, hints []string) {
	w.t.Helper()
	quoted := regexp.MustCompile(`#.*"(.+)"`)
	// These commands run until Ctrl-C. The values are a part of their output.
	endless := map[string]string{"picket dashboard": "http://", "picket logs -f ds/hello": "Hello from"}
	for _, hint := range hints {
		command, _, _ := strings.Cut(hint, "#")
		if want, isEndless := endless[strings.TrimSpace(command)]; isEndless {
			command = "exec 3< <(exec " + command + "); grep -m1 '" + want + "' <&3 && kill $!"
		}
		if output := w.shell(export + command); strings.Contains(output, "compiling") {
			w.t.Errorf("%s compiles:\n%s", command, output)
		}
		if remedy := quoted.FindStringSubmatch(hint); remedy != nil {
			w.shell(remedy[1])
		}
	}
}

const listLabFiles = "ls -d /var/lib/picket-lab-* /sys/class/net/picket-lab-*"

// deleteCheckout deletes the checkout as its owner, while a fleet runs. Nothing may be left of that fleet.
func (w workstation) deleteCheckout() {
	w.t.Helper()
	w.Run(w.t, "runuser -u dev -- rm -rf "+checkoutPath)
	w.Until(w.t, `[ -z "$(`+listLabFiles+` 2>/dev/null)" ]`)
}
