//go:build ansible

package ansible

import (
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
)

const (
	protect = "--extra-vars=picket_protect=true"

	// shortWaves leaves it to picket_protect whether the fleet is protected.
	shortWaves = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: picket-defaults, namespace: kube-system}\n" +
		"data: {waves: 1 host, wave-soak: 5s, max-restarts: '2'}\n"
)

// The settings of a run apply to the manifests of the same run.
func TestSettingsPrecedeTheManifests(t *testing.T) {
	besideOthers(t)
	if !labtest.OnController(t) {
		return
	}

	f := newFleet(t, 3)
	f.serveImages("registry.example", "parser:1")
	f.shell("rm prod/manifests/*")
	f.write("prod/manifests/web.yaml", parser)
	f.write("prod/manifests/defaults.yaml", shortWaves)

	f.checkProtectedInstallation()
	f.checkConfigurationFirst()
	f.checkProtectionByVariable()
	f.checkProtectionByFile()
}

// setMode changes the configuration of web, which crashes with any other mode than good.
func (f *fleet) setMode(mode string) {
	f.write("prod/manifests/conf.yaml", strings.Replace(parserConfig, "good", mode, 1))
}

// checkProtectedInstallation installs a fleet whose first daemon crashes.
func (f *fleet) checkProtectedInstallation() {
	f.setMode("first")
	f.failSite("default/web", twoDoors, protect)

	if pods := strings.Fields(f.picket("get", "pods", "-o", "name")); len(pods) != 1 {
		f.t.Errorf("the first installation has started the pods %s, want only a canary", pods)
	}
}

// checkConfigurationFirst corrects the daemon in a run that also changes picketd.yaml, replaces a damaged file, and ends the protection.
func (f *fleet) checkConfigurationFirst() {
	f.setMode("good")
	f.machines[0].Run("echo 'not: [a manifest' >/etc/picket/manifests.d/conf.yaml")
	out := f.play("site", noSettling, twoDoors, unprotect, "--extra-vars=picket_prometheus_url=http://127.0.0.1:9090")

	for _, door := range f.machines[:2] {
		if _, err := door.Try("cd /etc/picket && grep 9090 picketd.yaml && test manifests.d/conf.yaml -nt picketd.yaml"); err != nil {
			f.t.Errorf("%s has got its manifests before the address of Prometheus: %v", door.Name, err)
		}
	}
	f.matchOutput(out, `(?s)Update the manifests.*picket_protect will end the protection`)
	f.awaitEndOfProtection()
}

// awaitEndOfProtection waits for web, which keeps its defaults until its update has ended.
func (f *fleet) awaitEndOfProtection() {
	for _, door := range f.machines[:2] {
		door.Eventually("picket rollout status ds/web --timeout=1s && ! picket why ds/web | grep 'Protected: '")
	}
}

// expectOnlyCanary pushes a bad change.
func (f *fleet) expectOnlyCanary(mode string, args ...string) {
	f.t.Helper()
	f.setMode(mode)

	var out string
	restarted := f.restartedHosts(func() {
		out = f.failSite("default/web.*RolledBack", append(args, twoDoors, onlyManifests)...)
	})
	if len(restarted) != 1 {
		f.t.Errorf("the mode %s has restarted the pods of %s, want only a canary", mode, restarted)
	}
	f.matchOutput(out, "will protect the fleet", "default/web will restart on 3 hosts.*canary")
}

func (f *fleet) checkProtectionByVariable() {
	f.expectOnlyCanary("second", protect, "--extra-vars=picket_protect_strict=true")
	f.machines[0].Run(`picket get ds web -o 'jsonpath={.metadata.annotations.picket\.io/defaults}' | grep Hold`)

	f.setMode("good")
	f.push(twoDoors)
	f.picket("protect", "--off")
	f.awaitEndOfProtection()
}

// checkProtectionByFile has the bad change in a file whose name comes before that of the defaults.
func (f *fleet) checkProtectionByFile() {
	f.write("prod/manifests/defaults.yaml", protection)
	f.expectOnlyCanary("third")
}
