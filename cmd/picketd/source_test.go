package main

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// yamlOf writes one key of a file.
func yamlOf(k key, text string) string {
	section, name, nested := strings.Cut(k.name, ".")
	value := text
	switch k.kind.Kind() {
	case reflect.Slice:
		if isStructured(k.kind) {
			break
		}
		value = "[" + text + "]"
	case reflect.Map:
		value = "{" + strings.ReplaceAll(text, "=", ": ") + "}"
	}
	if !nested {
		return section + ": " + value + "\n"
	}
	return section + ":\n  " + name + ": " + value + "\n"
}

// Every key of agent.Config is taken from the flag, else the environment, else the file, else the default.
func TestPrecedence(t *testing.T) {
	samples := map[reflect.Kind][]string{
		reflect.String: {"a", "b", "c"}, reflect.Int64: {"1h", "2h", "3h"}, reflect.Slice: {"a,b", "c", "d,e"},
		reflect.Map: {"a.b/C=d", "e=f,g=h", "i="}, reflect.Int: {"7", "8", "9"}, reflect.Bool: {"true", "false", "true"},
	}
	defaults := wantDefaults("")
	for _, k := range keys {
		sample, ok := samples[k.kind.Kind()]
		if !ok {
			t.Errorf("%s: nothing is known of keys that are %s", k.name, k.kind)
			continue
		}
		if isStructured(k.kind) {
			sample = []string{"[{url: a}]", "[{url: b}, {url: c}]", "[{rules: [{claims: {Aa.b: c}}]}]"}
		}
		t.Run(k.name, func(t *testing.T) {
			expect := func(from string, l loadedConfig, want any) {
				t.Helper()
				if got := k.get(&l.config); !reflect.DeepEqual(got, want) {
					t.Errorf("%s: %#v, want %#v", from, got, want)
				}
			}
			parsed := func(text string) any {
				v, err := k.parse(text)
				if err != nil {
					t.Fatal(err)
				}
				return v
			}
			expect("default", testSource(t).resolve(fileContent{}), k.get(&defaults))
			file := fileContent{path: "/f", data: []byte(yamlOf(k, sample[0]))}
			expect("file", testSource(t).resolve(file), parsed(sample[0]))
			t.Setenv(k.envName(), sample[1])
			expect("environment", testSource(t).resolve(file), parsed(sample[1]))
			flag := []string{"--" + k.name, sample[2]}
			if k.kind.Kind() == reflect.Bool {
				flag = flag[:1]
			}
			expect("flag", testSource(t, flag...).resolve(file), parsed(sample[2]))
			expect("flag in lower case", testSource(t, "--"+strings.ToLower(k.name)+"="+sample[2]).resolve(file), parsed(sample[2]))
			t.Setenv(k.envName(), "")
			expect("an empty variable is none", testSource(t).resolve(file), parsed(sample[0]))
		})
	}
}

// An empty value counts where it is said, so that gossip can be left unencrypted.
func TestEmptyIsNotUnset(t *testing.T) {
	for name, c := range map[string]struct {
		args []string
		text string
		want string
	}{
		"unset":   {nil, "cluster: {}", "/etc/picket/pki/gossip.keys"},
		"null":    {nil, "cluster: {gossipKeys: }", "/etc/picket/pki/gossip.keys"},
		"in file": {nil, `cluster: {gossipKeys: ""}`, ""},
		"flag":    {[]string{"--cluster.gossipKeys="}, "", ""},
		"list":    {[]string{"--cluster.join="}, "cluster: {join: [a:1]}", "/etc/picket/pki/gossip.keys"},
	} {
		l := testSource(t, c.args...).resolve(fileContent{path: "/f", data: []byte(c.text)})
		if l.config.Cluster.GossipKeys != c.want || len(l.config.Cluster.Join) > 0 {
			t.Errorf("%s: %+v", name, l.config.Cluster)
		}
	}
}

// Without its logger the agent would run containers whose output is lost.
func TestNoLogger(t *testing.T) {
	s := testSource(t)
	s.findLogger = func() string { return "" }
	want := []string{"/f: runtime.loggerPath: picket-logger was not found in the directory of picketd or in $PATH: install it, or set this key to its path"}
	if got := problemStrings(s.resolve(fileContent{path: "/f"}).problems); !slices.Equal(got, want) {
		t.Errorf("problems are %q", got)
	}
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	if got := findLogger(); got != "" {
		t.Errorf("found %q where none is", got)
	}
	if err := os.WriteFile(filepath.Join(dir, "picket-logger"), nil, 0o700); err != nil {
		t.Fatal(err)
	}
	if got := findLogger(); got != filepath.Join(dir, "picket-logger") {
		t.Errorf("found %q, not the one in $PATH", got)
	}
}

func TestRepeatedFlags(t *testing.T) {
	l := testSource(t, "--cluster.join=a:1", "--cluster.join=b:2,c:3", "--node.labels=a=b", "--node.labels=c=d=e", "--node.name=x", "--node.name=y").resolve(fileContent{})
	if got := l.config.Cluster.Join; !reflect.DeepEqual(got, []string{"a:1", "b:2", "c:3"}) {
		t.Errorf("join is %q", got)
	}
	if got := l.config.Node; !reflect.DeepEqual(got.Labels, map[string]string{"a": "b", "c": "d=e"}) || got.Name != "y" {
		t.Errorf("node is %+v", got)
	}
}

// A problem is told where it was made.
func TestWhere(t *testing.T) {
	t.Setenv("PICKET_LOG_LEVEL", "loud")
	t.Setenv("PICKET_CLUSTER_REAPAFTER", "soon")
	t.Setenv("PICKET_API_LISEN", "x")
	t.Setenv("PICKET_NODE_COLOUR", "x")
	t.Setenv("PICKET_SOCKET", "of another program")
	s := testSource(t, "--node.labels=novalue", "--node.taints=x", "--metrics.listen=9747")
	l := s.resolve(fileContent{path: "/f", data: []byte("log: {level: info}\napi: {advertise: nowhere}\nruntime:\n  cniBin:\n  - /a\n  - b\n")})
	want := []string{
		`flag --node.labels: node.labels: "novalue" is not key=value`,
		`environment PICKET_CLUSTER_REAPAFTER: cluster.reapAfter: "soon" is not a duration: write numbers with units, such as 72h or 1h30m`,
		`flag --node.taints: node.taints[0]: taint "x" is not key=value:Effect`,
		`flag --metrics.listen: metrics.listen: "9747" is not IP:port, such as 0.0.0.0:9747`,
		`environment PICKET_LOG_LEVEL: log.level: "loud" is not one of debug, info, warn, error`,
		`/f:2: api.advertise: "nowhere" is not host:port, such as host-01.lan:9746`,
		`/f:6: runtime.cniBin[1]: "b" is not an absolute path, such as /opt/cni/bin`,
	}
	if got := problemStrings(l.problems); !reflect.DeepEqual(got, want) {
		t.Errorf("problems are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	warnings := []string{
		"environment variable PICKET_API_LISEN does not match a configuration key: did you mean PICKET_API_LISTEN?",
		"environment variable PICKET_NODE_COLOUR does not match a configuration key",
	}
	if got := slices.Sorted(slices.Values(l.warnings)); !slices.Equal(got, warnings) {
		t.Errorf("warnings are %q", got)
	}
}

func TestTrust(t *testing.T) {
	s := testSource(t)
	l := s.resolve(fileContent{path: "/f", data: []byte("api: {listen: \"127.0.0.1:9746\"}\ncluster:\n  join: [\"10.0.0.1:9745\"]\n")})
	want := []string{
		"/f: api.pki: cluster.join is set, but this host has no certificate /etc/picket/pki/host.crt: create the certificate with picket pki and copy it there, or remove cluster.join",
		`/f: cluster.gossipKeys: cluster.join is set, but /etc/picket/pki/gossip.keys does not exist: copy the fleet's gossip keys there, or set cluster.gossipKeys to "" to leave gossip unencrypted`,
		"/f:1: api.listen: cluster.join is set, but other hosts cannot reach 127.0.0.1:9746: remove api.listen, set it to an address that they can reach, or remove cluster.join",
	}
	if got := problemStrings(l.problems); !reflect.DeepEqual(got, want) {
		t.Errorf("problems are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestRead(t *testing.T) {
	dir := t.TempDir()
	fifo := filepath.Join(dir, "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ name, path, want string }{
		{"missing", filepath.Join(dir, "none"), "cannot be read: no such file or directory"},
		{"a directory", dir, "is not a regular file"},
		{"a FIFO nobody writes to", fifo, "is not a regular file"},
		{"a device", "/dev/zero", "is not a regular file"},
		{"huge", write(t, strings.Repeat("# 0123456789\n", maxFile/10)), "is larger than 1 MiB, the limit for a configuration file"},
		{"below a file", filepath.Join(write(t, ""), "x"), "cannot be read: not a directory"},
	} {
		_, err := testSource(t, "--config", c.path).read()
		if err == nil || err.Error() != c.path+": "+c.want {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestWhichFile(t *testing.T) {
	a, b := write(t, "log: {level: warn}"), write(t, "log: {level: error}")
	if path, named, err := testSource(t).filePath(); path != defaultFile || named || err != nil {
		t.Errorf("by default %q, %v, %v", path, named, err)
	}
	t.Setenv(configEnv, a)
	if path, named, _ := testSource(t).filePath(); path != a || !named {
		t.Errorf("by environment %q, %v", path, named)
	}
	if path, named, _ := testSource(t, "--config", b).filePath(); path != b || !named {
		t.Errorf("by flag %q, %v", path, named)
	}
	t.Chdir(filepath.Dir(b))
	if path, _, _ := testSource(t, "--config", "picketd.yaml").filePath(); path != b {
		t.Errorf("relative: %q, want %q", path, b)
	}
}

var commentedKey = regexp.MustCompile(`(?m)^(\s*)#(\S)`)

// uncommented takes the "#" from every key of the example.
func uncommented(example []byte) []byte { return commentedKey.ReplaceAll(example, []byte("$1$2")) }

// configs/picketd.yaml names every key with its default, and installing it changes nothing.
func TestExample(t *testing.T) {
	example, err := os.ReadFile("../../configs/picketd.yaml")
	if err != nil {
		t.Fatal(err)
	}
	want := wantDefaults("/f")
	for name, data := range map[string][]byte{"as it is": example, "with every key": uncommented(example)} {
		l := testSource(t).resolve(fileContent{path: "/f", data: data})
		if len(l.problems) > 0 {
			t.Errorf("%s: %s", name, strings.Join(problemStrings(l.problems), "\n"))
		}
		if !reflect.DeepEqual(l.config, want) {
			t.Errorf("%s: %+v, want %+v", name, l.config, want)
		}
	}
	values := decode(uncommented(example)).values
	for _, k := range keys {
		if _, ok := values[k.name]; !ok {
			t.Errorf("the example does not have %s", k.name)
		}
	}
}

// --help shows every key, with the default that it has in defaultConfig.
func TestHelp(t *testing.T) {
	var out strings.Builder
	if code := run([]string{"--help"}, process{stdout: &out, stderr: &out}); code != 0 {
		t.Fatalf("code %d: %s", code, out.String())
	}
	defaults := defaultConfig()
	zero := func(text string) bool { return text == "" || text == "0" || text == "false" } // pflag leaves these defaults out
	for line := range strings.Lines(out.String()) {
		for _, k := range keys {
			if !strings.HasPrefix(strings.TrimSpace(line), "--"+k.name+" ") {
				continue
			}
			if text := k.format(k.get(&defaults)); !strings.Contains(line, k.help) || !zero(text) && !strings.Contains(strings.ReplaceAll(line, `"`, ""), "(default "+text+")") {
				t.Errorf("%s: %s does not say %q and %q", k.name, line, k.help, text)
			}
			k.help = ""
			break
		}
	}
	for _, k := range keys {
		if !strings.Contains(out.String(), "--"+k.name+" ") {
			t.Errorf("%s is not in --help", k.name)
		}
	}
}

func TestShortDuration(t *testing.T) {
	for _, text := range []string{"72h", "1h30m", "90s", "1m", "10m", "20h", "1.5s", "0s", "1h0m5s"} {
		d, err := parseDuration(text)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := parseDuration(shortDuration(d)); again != d || err != nil {
			t.Errorf("%s became %s", text, shortDuration(d))
		}
	}
	if got := shortDuration(72 * 3600e9); got != "72h" {
		t.Errorf("72h is %q", got)
	}
}

// A configuration of a newer release does not keep this one from starting. A slip in a file that was good before does not change what the
// host runs with.
func TestFirstConfiguration(t *testing.T) {
	for _, c := range []struct {
		name, file, last string
		level            string // what counts
		ignored          string // in Config.Ignored and the warnings
		problems         int
	}{
		{name: "a newer release's", file: "log: {level: warn, colour: red}\nmesh:\n  a: {b: c}\n", level: "warn", ignored: "FILE:1: log.colour: unknown key; valid keys here are level, format; FILE:2: mesh: unknown key"},
		{name: "the same as it was taken last", file: "log: {level: warn}\nmesh: {}\n", last: "log: {level: debug}\nmesh: {}\n", level: "warn", ignored: "FILE:2: mesh: unknown key"},
		{name: "a slip", file: "log: {level: warn}\nnode: {lables: {a: b}}\n", last: "log: {level: debug}\nnode: {labels: {a: b}}\n", level: "debug"},
		{name: "a wrong value too", file: "log: {level: loud, colour: red}\n", level: "loud", problems: 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			path, dataDir := write(t, c.file), t.TempDir()
			if c.last != "" {
				if err := os.WriteFile(filepath.Join(dataDir, "picketd.yaml"), []byte(c.last+"\n# "+path+", as picketd took it last\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			s := testSource(t, "--config", path, "--dataDir", dataDir)
			_, l, err := s.loadInitial()
			if err != nil {
				t.Fatal(err)
			}
			ignored, warnings := strings.ReplaceAll(l.config.Ignored, path, "FILE"), strings.ReplaceAll(strings.Join(l.warnings, "; "), path, "FILE")
			if l.config.Log.Level != c.level || len(l.problems) != c.problems || !strings.HasPrefix(ignored, c.ignored) || ignored != warnings || (ignored == "") != (c.ignored == "") {
				t.Errorf("level %s, problems %v, ignored %q, warnings %q", l.config.Log.Level, l.problems, ignored, warnings)
			}
		})
	}
}

func TestWarningAboutARuleForForks(t *testing.T) {
	const config = "oidc:\n  issuers:\n    - url: https://token.actions.githubusercontent.com\n      audience: picket\n      rules:\n" +
		"        - {role: admin, claims: {repository: acme/daemons, ref: refs/heads/main}}\n"
	got := strings.Join(testSource(t).resolve(fileContent{path: "/f", data: []byte(config)}).warnings, "\n")
	if !strings.Contains(got, "oidc.issuers[0].rules[0].claims: ") || !strings.Contains(got, "pull_request_target") {
		t.Errorf("the warnings are %q", got)
	}
}

// A misspelled key of a rule must not make the rule match more tokens.
func TestErrorsInIssuers(t *testing.T) {
	const issuer = "oidc:\n  issuers:\n    - url: https://sso.example.com\n      audience: picket\n      rules:\n        - role: admin\n"
	for rest, want := range map[string]string{
		"          claims: {groups: ops, repository_id: 1}\n": "",
		"          claim: {groups: ops}\n":                    "/f:7: oidc.issuers[0].rules[0].claim: unknown key: did you mean claims?",
		"          claims: {groups: [a, b]}\n":                "/f:7: oidc.issuers[0].rules[0].claims[groups]: is a list, not a single value",
		"":                                                    "/f:3: oidc.issuers[0]: rules[0].claims: is required",
	} {
		got := strings.Join(problemStrings(testSource(t).resolve(fileContent{path: "/f", data: []byte(issuer + rest)}).problems), "\n")
		if !strings.HasPrefix(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
