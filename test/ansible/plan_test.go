//go:build ansible

package ansible

import (
	"path/filepath"
	"testing"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// The controller is its own door here. In check mode, the module only reads files and asks the agent.
func TestPlanShowsNoVaultedValueAndNoControlCharacter(t *testing.T) {
	t.Parallel()
	hosts := labtest.NewFleet(t, 1, lab.Options{})
	hosts.Boot(hosts.Hosts...)
	collection, err := filepath.Abs("../../deploy/ansible")
	hosts.Must(err)
	f := &fleet{t: t, dir: t.TempDir()}
	f.shell("mkdir -p manifests logs collections/ansible_collections/picketd && ln -s " + labtest.Programs(t) + " bin && " +
		"cp -r " + collection + " collections/ansible_collections/picketd/picket")
	f.write("manifests/a\x1b[2J\u202e.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {key: b\u202e}}")
	f.write("logs/compose.yaml", "services: {a: {image: busybox, environment: [DB_PASS], hostname: '${NAME}'}}")
	f.write("logs/.env", "DB_PASS=hunter1$hunter2\nNAME=hunter3\n")
	f.write("vault-password", "key")
	f.write("plan.yml", "[{hosts: localhost, gather_facts: false, tasks: [picketd.picket.manifests: {src: manifests, projects: [logs]}]}]")
	f.shell("ansible-vault encrypt --vault-password-file=vault-password logs/.env")

	out := f.shell("PICKET_SOCKET=" + hosts.Hosts[0].Socket + " ansible-playbook --check --diff --vault-password-file=vault-password plan.yml")
	f.matchOutput(out, `logs: the conversion has \d+ warning`, `\+\+\+ after: a\\x1b\[2J\\u202e\.yaml`, `\+  key: b\\u202e`)
	f.refuseOutput(out, "hunter", "\x1b", "\u202e")
}
