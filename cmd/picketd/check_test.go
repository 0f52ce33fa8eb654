package main

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const goodManifest = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: hello}
spec:
  selector: {matchLabels: {app: hello}}
  template:
    metadata: {labels: {app: hello}}
    spec:
      containers:
      - {name: hello, image: busybox}
`

// checked runs picketd check on a configuration and manifests, and returns what it wrote with DIR for the directory.
func checked(t *testing.T, config string, manifests map[string]string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	dir := t.TempDir()
	file, manifestsDir := filepath.Join(dir, "picketd.yaml"), filepath.Join(dir, "manifests.d")
	if err := os.Mkdir(manifestsDir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range manifests {
		if err := os.WriteFile(filepath.Join(manifestsDir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	if err := os.WriteFile(file, []byte(strings.ReplaceAll(config, "DIR", dir)), 0o600); err != nil {
		t.Fatal(err)
	}
	var out, errs output
	code = run(append([]string{
		"check", "--config", file, "--node.name", "host-01", "--runtime.podLogs", "/var/log/pods", "--runtime.loggerPath", testLogger,
		"--runtime.podCIDR", "198.51.100.0/24", "--runtime.address", filepath.Join(dir, "none.sock"),
	}, args...), process{stdout: &out, stderr: &errs})
	return code, strings.ReplaceAll(out.String(), dir, "DIR"), strings.ReplaceAll(errs.String(), dir, "DIR")
}

func TestCheckAsJSON(t *testing.T) {
	code, stdout, stderr := checked(t, "manifests: DIR/manifests.d\nlog: {level: loud}\n", map[string]string{"hello.yaml": goodManifest}, "-o", "json")
	var result checkResult
	if err := json.Unmarshal([]byte(stdout), &result); err != nil || code != 1 || stderr != "" {
		t.Fatalf("exit code %d, %v\n%s\n%s", code, err, stdout, stderr)
	}
	if result.OK || len(result.Errors) != 1 || !strings.HasPrefix(result.Errors[0], "DIR/picketd.yaml:2: log.level: ") || len(result.Warnings) != 0 || len(result.Summary) == 0 {
		t.Errorf("%+v", result)
	}
	if code, _, stderr := checked(t, "", nil, "-o", "yaml"); code != 1 || stderr != "picketd: -o yaml: the only supported output format is json\n" {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

func TestCheck(t *testing.T) {
	for _, c := range []struct {
		name, config   string
		manifests      map[string]string
		args           []string
		code           int
		stdout, stderr string
	}{
		{
			name: "all is well", config: "manifests: DIR/manifests.d\n", manifests: map[string]string{"hello.yaml": goodManifest, "notes.txt": "{"},
			stdout: "ok: DIR/picketd.yaml, node host-01; 1 manifest with 1 object in DIR/manifests.d; 0 warnings\n",
		},
		{
			name: "no directory", config: "manifests: DIR/none\n",
			stdout: "ok: DIR/picketd.yaml, node host-01; no manifests directory DIR/none; 0 warnings\n",
		},
		{
			name: "certificates that cannot be used", config: "api: {pki: DIR/manifests.d}\ncluster: {gossipKeys: \"\"}\nmanifests: DIR/none\n", code: 1,
			manifests: map[string]string{"ca.crt": "half a", "host.crt": ""},
			stderr:    "api.pki: DIR/manifests.d/ca.crt contains no certificate in PEM format (-----BEGIN CERTIFICATE-----)\n",
		},
		{
			name: "no directory but a file", config: "manifests: DIR/picketd.yaml\n", code: 1,
			stderr: "manifests directory DIR/picketd.yaml: cannot be read: not a directory\n",
		},
		{
			name: "warnings are no errors", config: "manifests: DIR/manifests.d\n",
			manifests: map[string]string{"a.yaml": goodManifest + "      priorityClassName: high\n---\napiVersion: v1\nkind: LimitRange\nmetadata: {name: s}\n"},
			stdout:    "ok: DIR/picketd.yaml, node host-01; 1 manifest with 1 object in DIR/manifests.d; 2 warnings\n",
			stderr: "DIR/manifests.d/a.yaml:11: daemonset/default/hello: spec.template.spec.priorityClassName: warning: TEXT\n" +
				"DIR/manifests.d/a.yaml:13: warning: LimitRange s is ignored: namespace limits are not enforced: set resource limits in the pod template\n",
		},
		{
			name: "addresses that the host has", config: "manifests: DIR/none\n", args: []string{"--runtime.podCIDR", "127.0.0.0/8"},
			stdout: "ok: DIR/picketd.yaml, node host-01; no manifests directory DIR/none; 1 warning\n",
			stderr: "warning: runtime.podCIDR: interface lo has 127.0.0.1/8, which is in 127.0.0.0/8: choose an unused subnet\n",
		},
		{
			name: "everything at once", config: "manifests: DIR/manifests.d\nlog: {level: loud}\n", code: 1,
			manifests: map[string]string{
				"a.yaml": strings.Replace(goodManifest, "image: busybox", "imagee: busybox", 1),
				"b.yaml": "apiVersion: v1\nkind: Node\nmetadata: {name: host-01}\n",
				"c.yaml": goodManifest, "d.yaml": goodManifest,
			},
			stderr: `DIR/picketd.yaml:2: log.level: "loud" is not one of debug, info, warn, error
DIR/manifests.d/a.yaml:10: daemonset/default/hello: spec.template.spec.containers[0].imagee: unknown field
DIR/manifests.d/b.yaml: node/host-01: a manifest cannot define a Node: use picketd.yaml on that host, or picket label and picket taint
DIR/manifests.d/d.yaml: daemonset/default/hello: is also defined in c.yaml; remove one of the definitions
`,
		},
		{
			name: "a bad directory is not looked into", config: "manifests: manifests.d\n", manifests: map[string]string{"a.yaml": "kind: ["}, code: 1,
			stderr: "DIR/picketd.yaml:1: manifests: \"manifests.d\" is not an absolute path, such as /etc/picket/manifests.d\n",
		},
		{
			name: "flags count here too", config: "manifests: DIR/manifests.d\n", args: []string{"--metrics.listen", "x"}, code: 1,
			stderr: "flag --metrics.listen: metrics.listen: \"x\" is not IP:port, such as 0.0.0.0:9747\n",
		},
	} {
		code, stdout, stderr := checked(t, c.config, c.manifests, c.args...)
		if head, _, ok := strings.Cut(c.stderr, "TEXT"); ok && strings.HasPrefix(stderr, head) { // the manifests' own words may change
			rest, _, _ := strings.Cut(stderr[len(head):], "\n")
			stderr = strings.Replace(stderr, rest, "TEXT", 1)
		}
		if code != c.code || stdout != c.stdout || stderr != c.stderr {
			t.Errorf("%s: code %d\n%s%s\nwant code %d\n%s%s", c.name, code, stdout, stderr, c.code, c.stdout, c.stderr)
		}
	}
}

// The check reads what the agent will read.
func TestCheckReadsGossipKeys(t *testing.T) {
	keys := filepath.Join(t.TempDir(), "gossip.keys")
	if err := os.WriteFile(keys, []byte("this is no key\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	code, _, stderr := checked(t, "cluster: {gossipKeys: "+keys+"}\nmanifests: DIR/manifests.d\n", nil)
	if code != 1 || !strings.Contains(stderr, "cluster.gossipKeys: "+keys+": line 1 is not base64") {
		t.Errorf("exit code %d, %s", code, stderr)
	}
}

func TestCheckReadsTheWebConfig(t *testing.T) {
	web := filepath.Join(t.TempDir(), "web.yaml")
	for text, want := range map[string]string{
		"tls_server_config: {cert: x, key_fil: y}": "key_fil",
		"tls_server_config: {cert_file: none.crt}": "missing one of key or key_file",
		"": "",
	} {
		if err := os.WriteFile(web, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		code, _, stderr := checked(t, "metrics: {webConfig: "+web+"}\nmanifests: DIR/manifests.d\n", nil)
		if want == "" && code != 0 || want != "" && (code != 1 || !strings.HasPrefix(stderr, "metrics.webConfig: cannot use "+web+": ") || !strings.Contains(stderr, want)) {
			t.Errorf("%q: exit code %d, %s", text, code, stderr)
		}
	}
}

func TestCheckRefusesAPasswordThatIsNotEncoded(t *testing.T) {
	const config = "manifests: DIR/manifests.d\n"
	expect := func(config string, wantCode int, want string) {
		t.Helper()
		code, stdout, stderr := checked(t, config, nil)
		if out := stdout + stderr; code != wantCode || !strings.Contains(out, want) || strings.Contains(out, "second") {
			t.Errorf("exit code %d, want %d and %q: %s", code, wantCode, want, out)
		}
	}

	t.Setenv("HTTPS_PROXY", "http://ana:first#second@proxy.test:3128")
	expect(config, 1, "HTTPS_PROXY in picketd's environment is not a valid URL")

	t.Setenv("HTTPS_PROXY", "ana:first%23second@proxy.test:3128")
	expect(config, 0, "the proxy ana:xxxxx@proxy.test:3128")
	expect(config+"prometheus: {url: 'http://ana:12/second@prometheus.test'}", 1, "must have no credentials")
}

func TestCheckReadsTheCertificateForBrowsers(t *testing.T) {
	code, _, stderr := checked(t, "dashboard: {listen: 127.0.0.1:9748, certificate: DIR/a.crt, key: DIR/a.key}\nmanifests: DIR/manifests.d\n", nil)
	if code != 1 || !strings.HasPrefix(stderr, "dashboard.certificate: cannot use DIR/a.crt with dashboard.key DIR/a.key: ") {
		t.Errorf("exit code %d, %s", code, stderr)
	}
}

func TestCheckOfAnEmptyFile(t *testing.T) {
	code, stdout, stderr := checked(t, "\n", nil, "--manifests", t.TempDir())
	if code != 0 || !strings.Contains(stderr, "warning: DIR/picketd.yaml is empty") || !strings.Contains(stdout, "; 1 warning") {
		t.Errorf("exit code %d, %s%s", code, stdout, stderr)
	}
}

// So it does with the files that may come or change while the agent runs; the agent goes on without them, and says the same.
func TestCheckReadsWhatIsNamed(t *testing.T) {
	files := map[string]string{
		"hosts":                   "a.lan:9745\nhost a\n",
		"certs/a.io/hosts.toml":   "server = https://a.io\n",
		"certs/b.io/hosts.toml":   "\ufeffserver = \"https://b.io\"\n",
		"certs/c.io/hosts.toml":   "[host.\"https://c.io\"]\r\n  ca = \"none.crt\"\r\n",
		"certs/d.io/hosts.toml":   "server = \"https://d.io\"\r\n",
		"certs/_default/none.txt": "",
		"cni.conf":                "\ufeff{}",
	}
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	_, _, stderr := checked(t, "cluster: {join: [\"file:"+dir+"/hosts\", \"file:"+dir+"/later\"]}\nruntime: {hostsDir: "+dir+"/certs, cniConf: "+dir+"/cni.conf}\nmanifests: DIR/manifests.d\n", nil)
	var got []string
	for line := range strings.Lines(strings.ReplaceAll(stderr, dir, "FILES")) {
		if strings.Contains(line, "FILES") {
			got = append(got, strings.TrimSpace(line))
		}
	}
	want := []string{
		`warning: cluster.join[0]: FILES/hosts: "host a" is not host:port, dns+name:port or file:PATH`,
		`warning: cluster.join[1]: open FILES/later: no such file or directory`,
		`warning: runtime.hostsDir: FILES/certs/a.io/hosts.toml: toml: unexpected character U+0068 'h' at start of value`,
		`warning: runtime.hostsDir: FILES/certs/b.io/hosts.toml is UTF-16 or begins with a byte order mark: save it as UTF-8 without one`,
		`warning: runtime.hostsDir: FILES/certs/c.io/hosts.toml: unable to read CA cert "FILES/certs/c.io/none.crt": open FILES/certs/c.io/none.crt: no such file or directory`,
		`warning: new pods without hostNetwork wait for a CNI network: cannot read the network configuration runtime.cniConf: FILES/cni.conf is UTF-16 or ` +
			`begins with a byte order mark: save it as UTF-8 without one`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
