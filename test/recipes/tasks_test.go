//go:build realhost

package recipes

import (
	"regexp"
	"strings"
)

const tasksPage = "../../docs/tasks.md"

const (
	introduction   = "Common tasks"
	someHosts      = "Run a daemon on some hosts only"
	changePassword = "Change a password"
	passwordStore  = "Use passwords from Vault or a similar store"
	stopHost       = "Stop all daemons of a host"
	besideDocker   = "Run picket on a host that has Docker"
	withoutTLS     = "Pull from a registry without TLS"
	privateImage   = "Use a private image in a compose file"
	newAddresses   = "Give a whole site new addresses"
)

var taskSections = []place{
	{tasksPage, introduction},
	{tasksPage, someHosts},
	{tasksPage, changePassword},
	{tasksPage, passwordStore},
	{tasksPage, stopHost},
	{tasksPage, besideDocker},
	{tasksPage, withoutTLS},
	{tasksPage, privateImage},
	{tasksPage, newAddresses},
}

// oneDaemonSections need machines that reboot, so TestOneDaemonOnOneHost in test/ansible runs them.
var oneDaemonSections = []place{
	{tasksPage, "Look at a daemon on one host"},
	{tasksPage, "Stop, start or restart a daemon"},
	{tasksPage, "Find out why a daemon has crashed"},
}

// commonTasks runs the page in a fleet that is at first not protected. test/networks has hosts with Docker and with new addresses.
func commonTasks(r *reader) {
	r.run(r.task(someHosts, "label node") + " && " + r.task(someHosts, "--node-selector"))
	r.runsOn("db-agent", "host-07")
	r.contains(r.run(r.task(introduction, "get daemonsets")), "db-agent", "web")
	r.contains(r.run(r.task(besideDocker, "get pods")), "db-agent")
	r.run("picket delete ds/db-agent")
	r.useRegistry()

	original := r.run(r.task(changePassword, "get secret login") + " | grep -v 'resourceVersion\\|uid\\|creationTimestamp'")
	r.run(`picket patch ds/web --type=json -p '[{"op":"remove","path":"/spec/template/spec/nodeSelector"}]'`)
	r.runsOn("web", "host-01 host-02 host-07")
	r.contains(r.run(r.task(changePassword, "get secrets")), "login")
	r.run(r.task(changePassword, "read -rsp") + " <<<first && " + r.task(changePassword, "create secret"))
	r.contains(r.run(r.task(changePassword, "describe secret")), "password")
	r.until("picket exec ds/web -- cat /login/password", "first")
	r.run(r.task(changePassword, "rollout restart") + " && picket rollout status ds/web")

	r.run("picket annotate ds/web picket.io/wave-soak=2s && " + r.task(changePassword, "picket protect"))
	fromStore := r.task(passwordStore, "vault kv") + r.task(passwordStore, "create secret")
	r.write("bin/vault", "#!/bin/sh\nexit 1\n")
	r.exits(1, fromStore)
	r.run("picket get secret login -o jsonpath={.data.password} | base64 -d | grep -x first")
	r.write("bin/vault", "#!/bin/sh\nprintf second\n")
	r.run(fromStore)
	r.contains(r.run("picket exec ds/web -- cat /login/password && picket history ds/web"), "second", "login")
	r.stopDaemonsOfHost()

	r.write("login.yaml", original)
	r.run("picket apply -f login.yaml --wait")
	r.keepsContainer(func() {
		token := regexp.MustCompile(`picket1_\S+`).FindString(r.run(r.task(newAddresses, "token create")))
		r.on(r.plain).run(strings.Replace(r.task(newAddresses, "picket join"), "TOKEN", token, 1))
	})
}

func (r *reader) task(heading, text string) string {
	r.t.Helper()
	return r.printedIn(tasksPage, heading, text)
}

// runsOn waits until exactly these hosts have a pod of a DaemonSet, and its update has ended.
func (r *reader) runsOn(daemon, hosts string) {
	r.t.Helper()
	list := `picket get pods -o custom-columns=:.spec.nodeName,:.metadata.name | awk '$2 ~ /^` + daemon + `-/ { print $1 }' | sort | xargs`
	r.until(`echo "[$(`+list+`)]"`, "["+hosts+"]")
	r.run("picket rollout status ds/" + daemon)
}

func (r *reader) stopDaemonsOfHost() {
	r.run(r.task(stopHost, "NoExecute"))
	r.runsOn("web", "host-01 host-02")
	r.run(r.task(stopHost, "maintenance-"))
	r.runsOn("web", "host-01 host-02 host-07")
}

// useRegistry pulls from the lab's registry under its own address. It has no TLS.
func (r *reader) useRegistry() {
	registry := r.lab.Registry
	image := registry.Host + "/library/busybox"
	filled := strings.NewReplacer("REGISTRY", registry.Host, "USER", "ci", "PASSWORD", "s3cret", "/etc/containerd", r.lab.Dir)
	r.contains(r.exits(1, "picket image pull "+image), "server gave HTTP response to HTTPS client")
	r.run(filled.Replace(r.task(withoutTLS, "mkdir") + " && " + r.task(withoutTLS, "hosts.toml")))
	r.run("picket image pull " + image)

	registry.RequireLogin("ci", "s3cret")
	defer registry.RequireLogin("", "")
	r.write("compose.yaml", "services: {private: {image: '"+image+"', pull_policy: always, command: sleep 86400, stop_grace_period: 1s}}")
	r.exits(1, "picket image pull "+image)
	for _, step := range []string{"docker-registry", "ServiceAccount", "compose.yaml"} {
		r.run(filled.Replace(r.task(privateImage, step)))
	}
	r.runsOn("private", "host-01 host-02 host-07")
	r.run("picket delete -f compose.yaml")
}
