package createcmd

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

// publicPart returns the documents that a viewer can read.
func publicPart(manifests string) (text string) {
	for document := range strings.SplitSeq(manifests, "\n---\n") {
		if !strings.Contains(document, "\nkind: Secret\n") {
			text += document
		}
	}
	return text
}

func TestPasswordsOfTheEnvironmentBecomeSecrets(t *testing.T) {
	t.Setenv("CI_TOKEN", "pw-shell")
	const variables = "DB_PASS=pw-one\nPUSH_URL=https://u:pw-two@logs.example\nJOIN_TOKEN=pw-three\nPLAIN=pw-four\nLEVEL=debug\nUSE_TOKEN=true\n" +
		`QUOTED_TOKEN='pw-"five" pw-six'`
	for keys, want := range map[string]string{
		`environment: ["A=${DB_PASS}"]`:                             "A: cHctb25l",
		`environment: [DB_PASS]`:                                    "DB_PASS: cHctb25l",
		`environment: {CI_TOKEN: }`:                                 "CI_TOKEN: cHctc2hlbGw=",
		`environment: {URL: "${PUSH_URL}"}`:                         "secretRef",
		`environment: {URL: "https://u:${PLAIN}@a.example"}`:        "secretRef",
		`environment: {API_KEY: "${PLAIN}"}`:                        "API_KEY: cHctZm91cg==",
		`command: run --id ${JOIN_TOKEN}`:                           "- $(PICKET_ARG_JOIN_TOKEN)",
		`command: [--password, "${PLAIN}"]`:                         "- $(PICKET_ARG_PLAIN)",
		`entrypoint: [sh, -c, "run --to=${PUSH_URL} $$${DB_PASS}"]`: "- -c\n        - $(PICKET_ARG_DB_PASS)",
		`command: run --id=${QUOTED_TOKEN} last`:                    "- run\n        - --id=$(PICKET_ARG_QUOTED_TOKEN)\n        - $(PICKET_ARG_QUOTED_TOKEN_2)\n        - last",
		`volumes: [".:/project:ro"]`:                                "secretName: a-project",
		`volumes: ["./.env:/.env:ro"]`:                              "secretName: a",
		`configs: [inline]`:                                         "secretName: a",
		`environment: {A: "${PLAIN:-${DB_PASS}}"}`:                  "A: cHctZm91cg==",
		`environment: [LEVEL, USE_TOKEN]`:                           "value: debug\n        - name: USE_TOKEN\n          value: \"true\"",
	} {
		file := "services:\n  a:\n    image: i\n    " + keys + "\nconfigs: {inline: {content: 'password: ${PLAIN}'}}"
		got, advice, err := convertIn(t, map[string]string{"compose.yaml": file, ".env": variables}, "--from-compose=compose.yaml")
		if err != nil || !strings.Contains(got, want) || strings.Contains(publicPart(got)+advice, "pw-") {
			t.Errorf("%s: want %s and no readable password: %v\n%s%s", keys, want, err, advice, got)
		}
	}
}

func TestWrittenPasswordsBecomeSecrets(t *testing.T) {
	for line, want := range map[string]string{
		"-e DD_API_KEY=pw-one i":                            "- name: DD_API_KEY\n          value: $(PICKET_ARG_DD_API_KEY)",
		"-e URL=https://u:pw-one@a.example i":               "PICKET_ARG_URL: aHR0cHM6",
		"-e API_KEY=pw-one/{{.Node.Hostname}} i":            "value: $(PICKET_ARG_API_KEY)$(PICKET_NODE_NAME)",
		"-e a:KEY=pw-one i":                                 "value: $(PICKET_ARG_A_KEY)",
		"i --db.password=pw-one":                            "- --db.password=$(PICKET_ARG_DB_PASSWORD)",
		"i --token pw-one --token pw-two":                   "- $(PICKET_ARG_TOKEN)\n        - --token\n        - $(PICKET_ARG_TOKEN_2)",
		"i https://u:pw-one@a.example":                      "- $(PICKET_ARG_URL)",
		"i --to=https://u:pw-one@{{.Node.Hostname}}/push":   "- --to=$(PICKET_ARG_TO)$(PICKET_NODE_NAME)$(PICKET_ARG_TO_2)",
		"-e KEY_FILE=/key -e USE_TOKEN=true i --token-file": "value: /key",
	} {
		got, advice, err := convertIn(t, nil, strings.Fields("d "+line)...)
		if err != nil || !strings.Contains(got, want) || strings.Contains(publicPart(got)+advice, "pw-") || strings.Contains(advice, "can read") {
			t.Errorf("%s: want %s, and no readable password: %v\n%s%s", line, want, err, advice, got)
		}
		// Without its key, a reference would itself become the password. And envFrom would replace a list that the user has set.
		if strings.Count(got, "secretKeyRef:") != strings.Count(publicPart(got), "$(PICKET_ARG_") || strings.Contains(got, "envFrom") {
			t.Errorf("%s: want a required key for each reference, and no envFrom:\n%s", line, got)
		}
	}
}

func TestAPrivateFileBecomesASecret(t *testing.T) {
	dir := t.TempDir()
	for name, mode := range map[string]os.FileMode{"tls.key": 0o600, "tls.crt": 0o644} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("text-of-"+name), mode); err != nil {
			t.Fatal(err)
		}
	}
	const declaration = "\nconfigs: {key: {file: tls.key}}"

	for keys, isCertificatePublic := range map[string]bool{
		`volumes: ["./tls.key:/key:ro", "./tls.crt:/crt:ro"]`: true,
		`volumes: [".:/tls:ro"]`:                              false,
		`configs: [key]`:                                      false,
	} {
		path := filepath.Join(dir, "compose.yaml")
		if err := os.WriteFile(path, []byte("name: p\nservices:\n  a:\n    image: i\n    "+keys+declaration), 0o644); err != nil {
			t.Fatal(err)
		}

		got, advice, err := convertIn(t, nil, "--from-compose="+path)
		hasKey := strings.Contains(got, base64.StdEncoding.EncodeToString([]byte("text-of-tls.key")))
		public := publicPart(got)
		if err != nil || !hasKey || strings.Contains(public, "text-of-tls.key") || strings.Contains(public, "text-of-tls.crt") != isCertificatePublic {
			t.Errorf("%s: %v\n%s%s", keys, err, advice, got)
		}
	}
}

// Otherwise a viewer could infer the password, and the other service would get it.
func TestAWordThatEqualsAPasswordStays(t *testing.T) {
	const file = `services:
  a: {image: i, environment: {DB_PASSWORD: "${PW}"}}
  b: {image: i, command: [postgres, -D, /var/lib/postgres], environment: {USER: postgres}}`
	got, _, err := convertIn(t, map[string]string{"compose.yaml": file, ".env": "PW=postgres"}, "--from-compose=compose.yaml")
	if err != nil || strings.Count(got, "kind: Secret") != 1 || strings.Count(publicPart(got), "postgres") != 3 {
		t.Errorf("%v\n%s", err, got)
	}
}

func TestErrorsDoNotQuoteEnvFiles(t *testing.T) {
	for _, text := range []string{`A="hunter2`, "A hunter2$%&!", "A=${hunter2"} {
		_, _, err := convertIn(t, map[string]string{"compose.yaml": "services: {a: {image: i}}", ".env": text}, "--from-compose=compose.yaml")
		if err == nil || !strings.Contains(err.Error(), ".env: ") || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestDifferencesAreReported(t *testing.T) {
	host, _ := os.Hostname()
	cases := map[string]string{
		`restart: "no"`: "restarts a after every exit",
		`deploy: {restart_policy: {condition: none}}`: "restarts a after every exit",
		`hostname: web-01`:                            "all hosts are named web-01",
		`environment: ["N={{.Task.Slot}}"]`:           "N has {{.Task.Slot}}, which every host gets as text",
		`environment: ["L=${LEVEL}"]`:                 "can read the values of these variables: LEVEL.",
		`labels: {a: "${DB_PASS}"}`:                   "can read the value of DB_PASS",
		`healthcheck: {test: "check ${DB_PASS}"}`:     "can read the value of DB_PASS",
		`command: [$$LEVEL]` + "\n    env_file: .env": "no shell expands $LEVEL",
		`build: .`:                         "services.a.build: picket builds no images",
		`networks: [fixed]`:                "services.a.networks: fixed.ipam: it has no effect",
		`networks: [outer]`:                "does not join Docker's network",
		`volumes: ["outer:/a"]`:            "outer.external: the volume starts empty",
		`volumes: ["${PWD}:/config"]`:      "To distribute it from here, write ./:PATH. For data",
		`volumes: ["${PWD}/state:/state"]`: "state is a path on each host",
		`volumes: ["/run/podman.sock:/s"]`: "gets a directory in its place",
	}
	if host != "localhost" {
		cases["command: [--id="+host+":9100]"] = "an argument has the name of this machine"
	}
	const declarations = "\nnetworks: {fixed: {ipam: {config: [{subnet: 192.0.2.0/24}]}}, outer: {external: true}}\nvolumes: {outer: {external: true}}"
	for keys, want := range cases {
		files := map[string]string{
			"compose.yaml": "services:\n  a:\n    image: i\n    " + keys + declarations, ".env": "LEVEL=debug\nDB_PASS=pw-one",
		}
		if _, advice, err := convertIn(t, files, "--from-compose=compose.yaml"); err != nil || !strings.Contains(advice, want) {
			t.Errorf("%s: want %q: %v\n%s", keys, want, err, advice)
		}
	}
}

func TestPlacementSelectsHosts(t *testing.T) {
	const file = `services: {a: {image: i, deploy: {mode: global, placement: {constraints:
  [node.platform.os == linux, node.platform.arch==x86_64, node.labels.role == web, node.hostname != db-01]}}}}`
	manifests, _, err := convertIn(t, map[string]string{"compose.yaml": file}, "--from-compose=compose.yaml")
	got := compact(t, manifests)
	for _, want := range []string{"nodeSelector:{kubernetes.io/arch:amd64,role:web}", "{key:kubernetes.io/hostname,operator:NotIn,values:[db-01]}"} {
		if err != nil || !strings.Contains(got, want) {
			t.Errorf("want %s: %v\n%s", want, err, got)
		}
	}
}

func TestDirectoryIsReadAsByDockerCompose(t *testing.T) {
	utf16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String("services: {a: {image: 'i:2'}}\r\n")
	const first, second = "services: {a: {image: 'i:1', command: [x]}}", "services: {a: {image: 'i:2', command: !reset []}}"
	for name, files := range map[string]map[string]string{
		"an override":                     {"p/docker-compose.yaml": first, "p/compose.override.yml": second},
		"COMPOSE_FILE":                    {"p/compose.yaml": first, "p/prod.yaml": second, "p/.env": "COMPOSE_FILE=compose.yaml:prod.yaml"},
		"an include":                      {"p/compose.yaml": "include: [sub/a.yaml]", "p/sub/a.yaml": "services: {a: {image: 'i:${TAG}'}}", "p/sub/.env": "TAG=2"},
		"a profile":                       {"p/compose.yaml": "services: {a: {image: 'i:2', profiles: [x]}}", "p/.env": "COMPOSE_PROFILES=y, x"},
		"a changed service of an include": {"p/compose.yaml": "include: [a.yaml]\n" + second, "p/a.yaml": first},
		"a default that is not needed":    {"p/compose.yaml": "services: {a: {image: 'i:${TAG:-${UNSET_X:?}}'}}", "p/.env": "TAG=2"},
		"build.provenance":                {"p/compose.yaml": "services: {a: {image: 'i:2', build: {context: ., provenance: true}}}"},
		"COMPOSE_PATH_SEPARATOR":          {"p/compose.yaml": first, "p/b": second, "p/.env": "COMPOSE_FILE=compose.yaml,b\nCOMPOSE_PATH_SEPARATOR=,"},
		"UTF-16":                          {"p/compose.yaml": utf16},
	} {
		got, _, err := convertIn(t, files, "--from-compose=p")
		if err != nil || !strings.Contains(got, "- image: i:2\n") || !strings.Contains(got, "picket.io/project: p\n") {
			t.Errorf("%s: %v\n%s", name, err, got)
		}
	}
}

// The values are those of docker compose config.
func TestLaterEnvFileUsesItsOwnValues(t *testing.T) {
	files := map[string]string{
		"compose.yaml": "services: {a: {image: i, env_file: [base.env, prod.env]}}",
		"base.env":     "BACKEND=staging\nPORT=80\nURL=${BACKEND}",
		"prod.env":     "FALLBACK=${BACKEND}\nBACKEND=prod\nURL=${BACKEND}:${PORT}",
	}
	got, _, err := convertIn(t, files, "--from-compose=compose.yaml")
	for name, value := range map[string]string{"URL": "prod:80", "FALLBACK": "staging"} {
		if err != nil || !strings.Contains(got, name+": "+base64.StdEncoding.EncodeToString([]byte(value))+"\n") {
			t.Errorf("want %s=%s: %v\n%s", name, value, err, got)
		}
	}
}

func TestComposeEnvFilesReplaceDotEnv(t *testing.T) {
	t.Setenv("COMPOSE_ENV_FILES", "base,prod")
	files := map[string]string{
		"p/compose.yaml": "services: {a: {image: 'i:${TAG}${OTHER:-}', volumes: ['./prod:/prod:ro']}}",
		"p/.env":         "TAG=0\nOTHER=0", "p/base": "TAG=1", "p/prod": "TAG=${TAG}2",
	}
	got, _, err := convertIn(t, files, "--from-compose=p")
	if err != nil || !strings.Contains(got, "image: i:12\n") || strings.Contains(got, "ConfigMap") {
		t.Errorf("%v\n%s", err, got)
	}
	delete(files, "p/base")
	if _, _, err := convertIn(t, files, "--from-compose=p"); err == nil || !strings.Contains(err.Error(), "COMPOSE_ENV_FILES: open p/base") {
		t.Errorf("a missing file: %v", err)
	}
}

func TestSettingsMeanWhatTheyMeanToDocker(t *testing.T) {
	const bind = "volumes: [{type: bind, source: /a, target: /a"
	for keys, want := range map[string]string{
		bind + ", bind: {create_host_path: false}}]":              "annotations:{picket.io/must-exist:a,",
		bind + ", bind: {propagation: rslave}}]":                  "annotations:{picket.io/runs-like:Docker}",
		bind + "}]":                                               "annotations:{picket.io/runs-like:Docker}",
		"volumes: ['/a:/a:ro']":                                   "annotations:{picket.io/runs-like:Docker}",
		bind + ", bind: {recursive: disabled}}]":                  "picket.io/without-submounts:/a}",
		bind + ", read_only: true, bind: {recursive: writable}}]": "recursiveReadOnly:Disabled",
		"healthcheck: {test: [NONE]}":                             "picket.io/healthcheck:none",
		`entrypoint: [""], command: [sleep, "9"]`:                 "[{command:[sleep,9],image",
		"cap_drop: [cap_net_raw], cap_add: [bpf]":                 "{add:[BPF],drop:[NET_RAW]}",
	} {
		manifests, _, err := convertIn(t, map[string]string{"compose.yaml": "services: {a: {image: i, " + keys + "}}"}, "--from-compose=compose.yaml")
		if got := compact(t, manifests); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: want %s: %v\n%s", keys, want, err, got)
		}
	}
}
