package createcmd

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/internal/manifest"
)

// convertIn runs the command as a client-side dry run, in a new directory with the given files.
func convertIn(t *testing.T, files map[string]string, args ...string) (manifests, advice string, err error) {
	t.Helper()
	t.Chdir(t.TempDir())
	for name, text := range files {
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	streams, _, out, errOut := genericiooptions.NewTestIOStreams()
	root := &cobra.Command{SilenceErrors: true, SilenceUsage: true}
	root.PersistentFlags().StringP("namespace", "n", "", "")
	root.AddCommand(NewDaemonSetCommand(nil, streams))
	root.SetArgs(append([]string{"daemonset", "--dry-run=client", "-o", "yaml"}, args...))
	err = root.Execute()
	return out.String(), errOut.String(), err
}

func TestManifestIsShort(t *testing.T) {
	got, advice, err := convertIn(t, nil, strings.Fields(`node-exporter sudo docker run -d --restart always --net=host --pid=host
		-v /:/host:ro,rslave --node-selector role=web -n mon exporter:1 --path.rootfs=/host -o x`)...)
	const want = `apiVersion: apps/v1
kind: DaemonSet
metadata:
  labels:
    picket.io/project: ""
  name: node-exporter
  namespace: mon
spec:
  selector:
    matchLabels:
      app: node-exporter
  template:
    metadata:
      annotations:
        picket.io/runs-like: Docker
      labels:
        app: node-exporter
    spec:
      containers:
      - args:
        - --path.rootfs=/host
        - -o
        - x
        image: exporter:1
        name: node-exporter
        volumeMounts:
        - mountPath: /host
          mountPropagation: HostToContainer
          name: root
          readOnly: true
      hostNetwork: true
      hostPID: true
      nodeSelector:
        role: web
      volumes:
      - hostPath:
          path: /
        name: root
`
	if got != want || err != nil || advice != "" {
		t.Errorf("%v\n%s%s", err, advice, got)
	}
}

// compact returns the documents as JSON without quotes.
func compact(t *testing.T, manifests string) (text string) {
	t.Helper()
	for document := range strings.SplitSeq(manifests, "\n---\n") {
		converted, err := yaml.YAMLToJSON([]byte(document + "\n"))
		if err != nil {
			t.Fatal(err)
		}
		text += strings.ReplaceAll(string(converted), `"`, "")
	}
	return text
}

var projectFiles = map[string]string{"a.conf": "a\n", "conf/b.conf": "b", "conf/sub/c": "c", "env": "\ufeffA=1\r\nB=\"$A\"\r\n", "empty/.keep": "", "control": "a\x7f\n", "cr.env": "A=1\rB=2\r"}

// These are the results that the comparison with a real Docker cannot see, or that need none.
func TestFlags(t *testing.T) {
	for line, want := range map[string]string{
		"-p 127.0.0.1:53:5353/udp -p 80:80 --expose 80 i":                          "ports:[{containerPort:5353,hostIP:127.0.0.1,hostPort:53,protocol:UDP},{containerPort:80,hostPort:80}]",
		"--health-cmd $(x) --health-interval 1500ms --health-retries 5 i":          "readinessProbe:{exec:{command:[/bin/sh,-c,$$(x)]},failureThreshold:5,periodSeconds:2,timeoutSeconds:30}",
		"--stop-signal quit --stop-timeout 0 i":                                    "lifecycle:{stopSignal:SIGQUIT}.*terminationGracePeriodSeconds:0",
		"i $A $(A) $$ $$(A)":                                                       "args:[$A,$$(A),$$$,$$$$(A)]",
		"--entrypoint= i run":                                                      "[{command:[run],image",
		"-v ./a.conf:/etc/a.conf i":                                                `data:{a.conf:a\n}.*restart-on-config:true.*{mountPath:/etc/a.conf,name:config,subPath:a.conf}`,
		"--mount type=bind,src=./conf,dst=/etc/x i":                                "items:[{key:b.conf,path:b.conf},{key:sub_c,path:sub/c}]",
		"--env-file env -e A=2 i":                                                  `data:{B:IiRBIg==}.*name:d-env.*env:[{name:A,value:2}],envFrom:[{secretRef:{name:d-env}}]`,
		"--ulimit nofile=1:2 --ulimit memlock=-1 --ulimit core=0 --pids-limit 9 i": "picket.io/pids-limit:9,.*picket.io/ulimits:core=0,memlock=-1,nofile=1:2}",
		"--device /dev/net/tun --device /dev/a:/dev/b:r --cgroupns host i":         "picket.io/cgroup-namespace:Host,picket.io/devices:/dev/net/tun,/dev/a:/dev/b:r,picket",
		"--tmpfs /run --shm-size 1m i":                                             "picket.io/tmpfs:run,dev-shm",
		"--platform linux/x86_64 i":                                                "kubernetes.io/arch:amd64",
		"--platform linux/aarch64 i":                                               "kubernetes.io/arch:arm64",
		"--health-cmd x --health-interval 15m --health-start-period 20m --health-start-interval 2s i": "progress-deadline:1800.*healthcheck:start-period=20m0s,start-interval=2s,picket.*periodSeconds:900",
		"--health-interval 1m --health-retries 5 i":                                                   "picket.io/healthcheck:interval=1m0s,retries=5,picket",
		"--no-healthcheck i":                  "picket.io/healthcheck:none",
		"--security-opt seccomp=unconfined i": "seccompProfile:{type:Unconfined}",
		"--cpus 2 i":                          "limits:{cpu:2},requests:{cpu:0}",
		"--mount type=bind,src=/a,dst=/a,ro,bind-propagation=rprivate,bind-recursive=readonly i":     "recursiveReadOnly:Enabled",
		"-e A={{.Node.Hostname}} -e B=${{.Node.Hostname}}.a i --id={{.Node.Hostname}}":               "args:[--id=$(PICKET_NODE_NAME)],env:[{name:PICKET_NODE_NAME,valueFrom:{fieldRef:{fieldPath:spec.nodeName}}},{name:A,valueFrom:{fieldRef:{fieldPath:spec.nodeName}}},{name:B,value:$$$(PICKET_NODE_NAME).a}]",
		"--mount type=bind,src=/a,dst=/a --mount type=bind,src=/b,dst=/b,bind-create-src -v /c:/c i": "picket.io/must-exist:a,picket",
		"--privileged --device /dev/a:/dev/b i":                                                      "picket.io/must-exist:dev-a,picket",
		"-v ./control:/a i":                                                                          "binaryData:{control:YX8K}",
		"--env-file env -v ./env:/a i":                                                               "secret:{secretName:d}",
		"-v data:/d i":                                                                               "hostPath:{path:/var/lib/picket-volumes/data,type:DirectoryOrCreate}",
		"-v /var/run/docker.sock:/s i":                                                               "type:Socket",
		"-l app=other -l rule=Host(a) i":                                                             "matchLabels:{app.kubernetes.io/instance:d}.*annotations:{picket.io/runs-like:Docker,rule:Host(a)}",
		"--platform linux/arm64/v8 --pull always --runtime nvidia i":                                 "imagePullPolicy:Always.*kubernetes.io/arch:arm64.*runtimeClassName:nvidia",
		"--security-opt seccomp=builtin --security-opt apparmor=a -u 1:2 i":                          "localhostProfile:a.*runAsGroup:2,runAsUser:1,seccompProfile:{type:RuntimeDefault}",
		"-v ./a.conf:/etc/a.conf localhost/picket-host agent":                                        "privileged:true.*hostIPC:true,hostNetwork:true,hostPID:true",
		"-h box --dns 192.0.2.1 --add-host a:192.0.2.2 -- i --dry-run=client":                        "args:[--dry-run=client].*dnsPolicy:None,hostAliases:[{hostnames:[a],ip:192.0.2.2}],hostname:box",
	} {
		manifests, _, err := convertIn(t, projectFiles, strings.Fields("d "+line)...)
		pattern := strings.ReplaceAll(regexp.QuoteMeta(want), `\.\*`, ".*")
		if got := compact(t, manifests); err != nil || !regexp.MustCompile(pattern).MatchString(got) {
			t.Errorf("%s: %v\ngot  %s\nwant %s", line, err, got, want)
		}
	}
}

func TestWhatCannotBeConvertedIsNamed(t *testing.T) {
	for line, want := range map[string]string{
		"":                                             "NAME",
		"docker run i":                                 "NAME",
		"--net=host d i":                               "come after NAME",
		"d --net=host":                                 "IMAGE",
		"d i --dry-run=client":                         "before the image",
		"d --ulimit nofile=2:1 i":                      "--ulimit: .*nofile=1024:65536",
		"d --ulimit nofile=-1 i":                       "--ulimit: .*unlimited nofile",
		"d -P i":                                       "--publish-all.*-p HOST",
		"d -p 80 i":                                    "--publish: .*80:80",
		"d -u nobody i":                                "--user: .*number",
		"d --net=container:x i":                        "--net: .*manifest",
		"d --net=hots i":                               `--net: .*did you mean "host"`,
		"d --net=None i":                               `--net: .*did you mean "none"`,
		"d --net=host -h box i":                        "--hostname: ",
		"d --cgroupns private --privileged i":          "--cgroupns: .*remove it",
		"d -l picket.io/devices=/dev/mem i":            "--label: remove picket.io/devices",
		"d --group-add systemd-journal i":              "--group-add: .*use 4. It is the group adm",
		"d -u 1:systemd-journal i":                     "--user: .*use 4",
		"d --group-add docker i":                       "--group-add: .*files of the host.*getent group",
		"d --device /dev/kmsg:x i":                     "--device: .*write /dev/NAME",
		"d --net=host --net=bridge i":                  "--net: .*remove host or bridge",
		"d --platform linux/amd46 i":                   "--platform: .*amd64",
		"d --env-file cr.env i":                        "cr.env has lines that end with only CR",
		"d --ulimit a=1 -P --pids-limit x -u nobody i": "(?s)--ulimit.*--publish-all.*--pids-limit.*--user",
		"d --read-only --cap-drop ALL --security-opt seccomp=builtin --dns 192.0.2.1 --add-host a:192.0.2.2 localhost/picket-host agent": "(?s)--read-only.*--cap-drop.*--security-opt.*--dns.*--add-host",
		"d --log-driver journald i":                                  "--log-driver: .*/var/log/pods",
		"d -v /a:/b:r0 i":                                            `unknown option "r0"`,
		"d --cap-drop NET_RAWW i":                                    "--cap-drop: .*did you mean NET_RAW",
		"d --cap-add NET_RAW,CHOWN i":                                "--cap-add: .*one name",
		"d --mount type=bind,src=/a,dst=/a,bind-propagation=rslav i": `unknown propagation "rslav"`,
		"d -v /a:b i":                                                "--volume: .*absolute",
		"d -v ./missing:/a i":                                        "--volume: ./missing .*named volume",
		"d -v ./empty:/a i":                                          "it is empty",
		"d -v conf/b.conf:/a i":                                      "write ./conf/b.conf",
		"d -v data:/a:nocopy i":                                      "--volume: .*image's files",
		"d -v /a:/a:rshared i":                                       "rslave",
		"d --tmpfs /a:uid=1 i":                                       "--tmpfs: /a: remove uid",
		"d --env-file missing i":                                     "--env-file: .*missing",
		"d --security-opt seccomp=a.json i":                          "seccompProfile",
		"d -m 1g --memory-swap 2g i":                                 "--memory-swap: ",
		"d --add-host a:host-gateway i":                              "--add-host: .*Node.Hostname",
		"d --stop-signal NONE i":                                     "stopSignal",
		"d -u 1 localhost/picket-host agent":                         "setpriv",
		"d --group-add systemd-journal localhost/picket-host agent":  "setpriv the option --groups=systemd-journal",
		"d -v /a:/a localhost/picket-host agent":                     "already sees",
	} {
		out, _, err := convertIn(t, projectFiles, strings.Fields(line)...)
		if err == nil || out != "" || !regexp.MustCompile(want).MatchString(err.Error()) {
			t.Errorf("%q: got %v, want %s", line, err, want)
		} else if regexp.MustCompile(`(add|use) --privileged|use (the )?host\b`).MatchString(err.Error()) {
			t.Errorf("%q: the error recommends more privileges: %v", line, err)
		}
	}
	for keys, want := range map[string]string{
		"network_mode: Host":                              `services.a.network_mode: .*did you mean "host"`,
		"entrypoint: ['', a]":                             "services.a.entrypoint: .*empty",
		"pre_start: [{command: [a]}]":                     "services.a.pre_start: .*initContainers",
		"cpuset: '0'":                                     "services.a.cpuset: ",
		"deploy: {replicas: 2}":                           "services.a.deploy.replicas: ",
		"deploy: {placement: {constraints: [a]}}":         "services.a.deploy.placement.constraints: .*node.labels.KEY",
		"networks: {default: {aliases: [b]}}":             "services.a.networks.aliases: ",
		"volumes: [{type: image, source: i, target: /a}]": "the type image",
		"volumes: ['~/a:/a']":                             "absolute path",
		"ulimits: {files: 1}":                             "services.a.ulimits: ",
		"devices: [nvidia.com/gpu=all]":                   "services.a.devices: ",
		"deploy: {placement: {constraints: [node.platform.os == windows]}}": "matches no host",
		"imgae: i":                        "compose.yaml: .*imgae",
		"command: ['${UNSET_X:?set it}']": "set it",
	} {
		_, _, err := convertIn(t, map[string]string{"compose.yaml": "services:\n  a:\n    image: i\n    " + keys}, "--from-compose", "compose.yaml")
		if err == nil || !regexp.MustCompile(want).MatchString(err.Error()) {
			t.Errorf("%s: got %v, want %s", keys, err, want)
		}
	}
}

func TestAdvice(t *testing.T) {
	name, _ := os.Hostname()
	const file = `services:
  a: {image: i, depends_on: [b], environment: [API_KEY=abc, "X=$UNSET_X", UNSET_Y, "H=HOSTNAME"], env_file: env, volumes: ["./a.conf:/a"]}
  b: {image: i}
  c: {image: i, profiles: [debug]}
jobs: {d: {image: i, triggers: {manual: true}}}`
	files := map[string]string{"compose.yaml": strings.Replace(file, "HOSTNAME", name, 1), "compose.override.yml": "", "env": "A=1", "a.conf": "a"}
	_, advice, err := convertIn(t, files, "--from-compose=compose.yaml")
	want := []string{
		"names of services", "any order", `"UNSET_X" variable is not set`, "UNSET_Y is not set", "service c is left out",
		"compose.override.yml is not read", "/a is read-only", "has a Secret", "jobs.d is left out",
	}
	if name != "localhost" {
		want = append(want, "H has the name of this machine")
	}
	for _, text := range want {
		if !strings.Contains(advice, text) {
			t.Errorf("%q is missing: %v\n%s", text, err, advice)
		}
	}
}

// Only Docker knows what kind of network a name means.
func TestNamedNetworkIsReported(t *testing.T) {
	_, advice, err := convertIn(t, nil, "d", "--net=vlan20", "i")
	if err != nil || !strings.Contains(advice, `"vlan20" becomes the pod network`) {
		t.Errorf("got %v:\n%s", err, advice)
	}
}

// A unit's EnvironmentFile usually has quotes, which systemd removes and docker run keeps.
func TestEnvFileWithQuotes(t *testing.T) {
	for value, warns := range map[string]bool{`"s3cret"`: true, `'s3cret'`: true, "s3cret ": true, " s3cret": true, `a "s3cret"`: false, "s3cret\r": false} {
		_, advice, err := convertIn(t, map[string]string{"env": "OPTIONS=" + value + "\n"}, "d", "--env-file=env", "i")
		if err != nil || strings.Contains(advice, "OPTIONS") != warns || strings.Contains(advice, "s3cret") {
			t.Errorf("%q: got %v:\n%s", value, err, advice)
		}
	}
}

func TestComposeFileAsPeopleSaveIt(t *testing.T) {
	const plain = "name: p\nservices:\n  log_shipper:\n    image: shipper:1\n    env_file: [env]\n    volumes: ['data:/data', './a.conf:/a.conf:ro']\nvolumes:\n  data:\n"
	saved := func(change func(string) string) map[string]string {
		return map[string]string{
			"sub/compose.yaml": change(strings.Replace(plain, ":1", ":${TAG}", 1)), "sub/.env": change("TAG=1\n"), "sub/env": change("A=1\n"), "sub/a.conf": "a",
		}
	}
	with := func(text string) map[string]string {
		return map[string]string{"sub/compose.yaml": text, "sub/env": "A=1", "sub/a.conf": "a", "sub/base/b.yaml": "services: {b: {image: 'shipper:1', env_file: ../env}}"}
	}
	want, _, err := convertIn(t, with(plain), "--from-compose", "sub/compose.yaml")
	if checked := manifest.Check("", []byte(want)); err != nil || len(checked.File.Objects) != 3 || !strings.Contains(want, "picket-volumes/p_data") {
		t.Fatalf("%v\n%s", err, want)
	}
	for name, files := range map[string]map[string]string{
		".env":    saved(func(text string) string { return text }),
		"CRLF":    saved(strings.NewReplacer("\n", "\r\n").Replace),
		"BOM":     saved(func(text string) string { return "\ufeff" + text }),
		"version": with("version: '3.8'\n" + plain),
		"anchor":  with("x-a: &a {image: 'shipper:1'}\n" + strings.Replace(plain, "image: shipper:1", "<<: *a", 1)),
		"extends": with(strings.Replace(plain, "image: shipper:1\n    env_file: [env]", "extends: {file: base/b.yaml, service: b}", 1)),
	} {
		if got, _, err := convertIn(t, files, "--from-compose", "sub/compose.yaml"); got != want {
			t.Errorf("%s: %v\n%s", name, err, got)
		}
	}
}
