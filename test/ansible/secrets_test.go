//go:build ansible

package ansible

import (
	"crypto/rand"
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

func secretManifest(name, password string) string {
	return "apiVersion: v1\nkind: Secret\nmetadata: {name: " + name + "}\nstringData: {password: " + password + "}\n"
}

// recipe returns a block of docs/secrets.md.
func (f *fleet) recipe(first string) string {
	f.t.Helper()
	block, err := recipes.Block("../../docs/secrets.md", first)
	if err != nil {
		f.t.Fatal(err)
	}
	return block
}

// checkSecrets deploys Secrets from a vaulted file, a template and SOPS. The plaintext may be only in the files of the doors.
func (f *fleet) checkSecrets() {
	f.t.Helper()
	marker, names := rand.Text(), []string{"login", "api"}
	f.write("vault-password", rand.Text())
	f.write("prod/manifests/login.yaml", secretManifest("login, finalizers: [example.com/"+marker+"]", marker))
	f.write("prod/manifests/api.yaml.j2", f.recipe("apiVersion: v1"))
	f.write("vars.yml", "api_password: "+marker)
	f.write("prod/manifests/bad.yaml", secretManifest("bad", marker)+"data: {"+marker+": 1}\n")
	f.write("prod/manifests/bad-syntax.yaml.j2", secretManifest("bad", marker+"{#"))
	f.shell("ansible-vault encrypt --vault-password-file=vault-password prod/manifests/login.yaml prod/manifests/bad* vars.yml")
	if sops := os.Getenv("PICKET_SOPS"); sops == "" {
		f.t.Log("without micromamba, the recipe for SOPS is not tested")
	} else {
		f.t.Setenv("PATH", filepath.Dir(sops)+":"+os.Getenv("PATH"))
		f.shell("mkdir -p prod/secrets")
		f.write("prod/secrets/db.yaml", secretManifest("db", marker))
		f.shell(f.recipe("mkdir -p ~/.config/sops"))
		f.write("prod/manifests/db.yaml.j2", f.recipe("{{ lookup("))
		names = append(names, "db")
		f.shell("picket/bin/picket check --node-labels=a=b prod/secrets/db.yaml 2>&1 | grep 'encrypted with SOPS'")
	}
	args := []string{twoDoors, onlyManifests, noSettling, "-vvv", "--diff", "--vault-password-file=vault-password", "--extra-vars=@vars.yml"}
	out := f.failSite(`bad-syntax\.yaml\.j2 has a Jinja error`, args...)
	f.shell("rm prod/manifests/bad-syntax.yaml.j2")
	out += f.failSite(`bad\.yaml has errors in line`, args...)
	f.shell("rm prod/manifests/bad.yaml")
	out += f.play("site", args...)
	if !strings.Contains(out, "login.yaml: to see the warnings") {
		f.t.Error("Ansible does not report the warning of a vaulted file")
	}
	f.matchOutput(out, `secret/default/login will be changed`, `\+  password: '\*\*\*`)
	if strings.Contains(out, marker) || strings.Contains(out, base64.StdEncoding.EncodeToString([]byte(marker))) {
		f.t.Error("Ansible's output has the plaintext")
	}
	for _, name := range names {
		f.machines[0].Eventually("test $(picket get secret " + name + " -o jsonpath={.data.password} | base64 -d) = " + marker)
	}
	for i, m := range f.machines {
		found := strings.Fields(m.Eventually(recipes.Search(marker, "/etc", "/var", "/run", "/tmp", "/root")))
		if want := map[bool]int{true: len(names)}[i < 2]; len(found) != want || want > 0 && !strings.HasPrefix(found[0], "/etc/picket/manifests.d/") {
			f.t.Errorf("%s has the plaintext in %q, want %d files", m.Name, found, want)
		}
	}
	if left := f.shell("grep -rlF " + marker + " prod .ansible || true"); left != "" {
		f.t.Errorf("the controller has the plaintext in %s", left)
	}
	labtest.Exec(f.t, "sh", "-c", `rm "$0"/login.yaml "$0"/*.j2`, f.manifests())
	for _, door := range f.machines[:2] {
		door.Run("cd /etc/picket/manifests.d && rm -f login.yaml api.yaml db.yaml")
	}
}

// checkFleetFromInit turns the removed machine into a fleet of its own, which the role manages without a token, a CA or a list of doors.
func (f *fleet) checkFleetFromInit() {
	f.t.Helper()
	m := f.machines[2]
	defer f.write("inventory.yml", f.shell("cat inventory.yml"))
	f.write("inventory.yml", "picket:\n  hosts: {host-03: {ansible_host: "+m.Address+"}}\n"+
		"  vars: {picket_programs: ~/next, picket_manifests: ~/prod/manifests, picket_reboot_window: 'Sat 22:00-04:00 UTC', picket_reboot_timer: true}\n")
	f.failSite("has not run picket init")
	f.giveImage(m)
	m.Run("mkdir -p /etc/picket/manifests.d && systemctl start picketd")
	m.Eventually("picket init --cluster=own")
	f.play("site", noSettling, "--extra-vars", `{picket_reboot_before: "test -n \"a b\""}`)
	m.Run("picket get daemonset hello && systemctl is-active picket-reboot.timer")
	f.refuseOutput(f.play("kubeconfig", "-vvv", "--diff", "--extra-vars=picket_user=eva picket_user_role=viewer"), "client-key-data", "YXBpVmVyc2lvbj")
	f.shell("bin/picket --kubeconfig=eva.kubeconfig get daemonset hello && ! bin/picket --kubeconfig=eva.kubeconfig delete daemonset hello")

	// systemd refuses a sixth start within ten seconds, unless the count is reset.
	const start = "systemctl reset-failed picket-reboot.service && systemctl start picket-reboot.service"
	m.Run(start + " && test -z \"$(picket get jobs -o name)\"")
	m.Run("picket get nodes >/dev/null && sed -i \"s/^WINDOW=.*/WINDOW='$(date -ud 1hour +%R)-$(date -ud 2hour +%R) UTC'/\" /etc/picket/reboot.env && touch /run/reboot-required")
	m.Eventually(start + " && picket why job/reboot-unattended | grep 'the maintenance window opens'")
	m.Run(start + ` && picket status && picket get job reboot-unattended -o yaml | grep -F 'test -n "a b"'`)
	m.Run("systemctl stop picket-reboot.timer && rm /run/reboot-required && picket delete job reboot-unattended")
}
