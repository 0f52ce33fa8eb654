//go:build ansible

package ansible

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/picketd/picket/test/recipes"
)

// Users copy the examples, and diff_templates prints vaulted values.
func TestNoExampleShowsTheValuesOfTemplates(t *testing.T) {
	const setting = `diff_templates"?[:=] *"?(true|yes|on|1)`

	cmd := exec.Command("grep", "-rniE", setting, "--include=*.md", "--include=*.yml", "--include=*.yaml", "README.md", "docs", "configs", "deploy")
	cmd.Dir = "../.."
	out, err := cmd.CombinedOutput()

	const noMatch = 1
	if cmd.ProcessState.ExitCode() != noMatch {
		t.Errorf("want no example that sets diff_templates: %v\n%s", err, out)
	}
}

// The playbook upgrade of 1.3.0 stops at HostPortConflict, which later releases of picketd report. So the manual replaces the collection first.
func TestUpgradeBeginsWithTheCollection(t *testing.T) {
	const release130 = "289b4f01"

	commands, err := recipes.Block("../../docs/upgrades.md", "ansible-galaxy")
	if err != nil {
		t.Fatal(err)
	}
	source, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}

	f := &fleet{t: t, dir: t.TempDir()}
	f.shell("git -c safe.directory='*' -C " + source + " archive " + release130 + " deploy/ansible | tar -x")
	f.shell("ansible-galaxy collection install ./deploy/ansible")
	f.shell("cp " + source + "/dist/picketd-picket-*.tar.gz .")
	f.write("inventory.yml", "picket:")

	f.matchOutput(f.shell(commands), `(?s)was installed successfully.*PLAY \[Upgrade picket`)
	f.shell("grep HostPortConflict .ansible/collections/ansible_collections/picketd/picket/plugins/modules/wait.py")
}
