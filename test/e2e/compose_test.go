//go:build realhost

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab"
)

// The daemon exits if its configuration is bad, or if the lock file of an earlier start is left.
const composeFile = `name: logs
services:
  agent:
    image: busybox
    init: true
    env_file: app.env
    environment: ["ID={{.Node.Hostname}}/a", "DB_PASSWORD=s3cret$$(ID)"]
    devices: [/dev/net/tun]
    tmpfs: /run
    volumes: ["./agent.conf:/agent.conf:ro"]
    healthcheck: {test: test -e /run/lock, interval: 15m, start_period: 1m, start_interval: 1s}
    command: [sh, -c, 'grep -q good /agent.conf && mkdir /run/lock && echo "$$0" >/run/token && exec sleep 1d', '${JOIN_TOKEN}']
`

// A compose project is edited and deployed again in a protected fleet.
func TestRealComposeProject(t *testing.T) {
	t.Parallel()
	f, dir := newRealFleet(t, 2, 0, lab.Options{}), t.TempDir()
	door := f.Hosts[0]
	f.Run(door, "", "protect")
	f.setDefaults(`"wave-soak": "2s, 0s", "max-restarts": "1"`)
	write := func(name, text string) { f.Must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644)) }
	apply := func(flags ...string) (string, error) {
		return f.Try(door, "", append([]string{"apply", "--wait", "-f", dir}, flags...)...)
	}
	mustApply := func(flags ...string) string {
		out, err := apply(flags...)
		f.Must(err)
		return out
	}
	inPod := func(script string) string { return f.Run(door, "", "exec", "ds/agent", "--", "sh", "-c", script) }
	padding := strings.Repeat("# comment\n", 30_000)
	write(".env", "JOIN_TOKEN=s3cret\n")
	write("app.env", "LEVEL=1\nOLD_TOKEN=revoked\n")
	write("agent.conf", padding+"good\n")
	write("compose.yaml", composeFile+"  second: {image: busybox, init: true, command: sleep 1d, env_file: app.env}\n")
	mustApply()
	f.matches(inPod("true <>/dev/net/tun && echo $(cat /run/token) $OLD_TOKEN $ID"), `^s3cret revoked host-0\d/a\n$`)
	if manifest := f.Run(door, "", "get", "ds/agent", "-o", "yaml"); strings.Contains(manifest, "s3cret") {
		t.Errorf("a viewer can read the token:\n%s", manifest)
	}

	f.Run(door, "", "set", "env", "ds/agent", "DB_PASSWORD=hotfix")
	f.Run(door, "", "rollout", "status", "ds/agent")
	write("app.env", "LEVEL=2\n")
	write("compose.yaml", composeFile)
	f.matches(mustApply("--prune"), "daemonset.apps/second pruned\nsecret/second-env pruned")
	f.matches(inPod("echo $LEVEL $OLD_TOKEN $DB_PASSWORD"), `^2 s3cret\$\(ID\)\n$`)

	write("agent.conf", padding+"bad\n")
	write("compose.yaml", composeFile+"    working_dir: /tmp\n")
	for _, want := range []string{"failed and was rolled back", "failed"} {
		if _, err := apply(); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("want an error with %q: %v", want, err)
		}
	}
	write("agent.conf", padding+"good again\n") // the template stays as it has failed
	mustApply()
	f.matches(inPod("tail -n 1 /agent.conf; pwd"), "^good again\n/tmp\n$")

	write("compose.yaml", strings.Replace(composeFile, "grep -q good", "grep -q typo", 1))
	if _, err := apply(); err == nil {
		t.Fatal("a command that fails has passed")
	}
	write("compose.yaml", composeFile+"    working_dir: /tmp\n") // the earlier file ends the failure
	mustApply()

	inPod("(sleep 1; killall sleep) >/dev/null 2>&1 &")
	f.Until("the container has restarted with an empty tmpfs", func() bool {
		const statuses = "jsonpath={range .items[*].status.containerStatuses[*]}{.restartCount}{.ready} {end}"
		return strings.Contains(f.Run(door, "", "get", "pods", "-l", "app=agent", "-o", statuses), "1true")
	})

	write("compose.yaml", composeFile+"  lost: {image: busybox, devices: [/dev/picket-none]}\n")
	f.Run(door, "", "apply", "-f", dir)
	f.Until("the missing device is reported for its host", func() bool {
		why, _ := f.Try(door, "", "why", "ds/lost")
		return strings.Contains(why, "this host has no device /dev/picket-none")
	})

	// The project would now have a Secret with the name of one that is not its own.
	f.Run(door, "", "create", "secret", "generic", "agent", "--from-literal=own=1")
	f.Must(os.Chmod(filepath.Join(dir, "agent.conf"), 0o600))
	f.Run(door, "", "delete", "-f", dir)
	f.matches(f.Run(door, "", "get", "ds,secrets,configmaps", "-o", "name"), "^secret/agent\nconfigmap/kube-root-ca.crt\n$")
}
