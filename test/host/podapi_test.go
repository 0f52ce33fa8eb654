//go:build realhost

package host

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/runtime"
)

// apiClientDaemon has picket as its client. It takes a name, hostNetwork, the directory of picket, and a further volume and its mount.
const apiClientDaemon = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: %[1]s}, spec: {selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {hostNetwork: %[2]t, terminationGracePeriodSeconds: 0,
    volumes: [{name: bin, hostPath: {path: %[3]s}}%[4]s],
    containers: [{name: c, image: "busybox:1", command: [sleep, "3600"], volumeMounts: [{name: bin, mountPath: /client}%[5]s]}]}}}}`

const (
	projectedVolume = `, {name: own, projected: {sources: [{serviceAccountToken: {path: token}}, {serviceAccountToken: {path: vault, audience: vault}},
      {configMap: {name: kube-root-ca.crt}}]}}`
	projectedMount = `, {name: own, mountPath: /own}`

	// askAPI takes the server, the token's file and the authority's file.
	askAPI = `echo "{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: c}}],
  clusters: [{name: c, cluster: {server: 'https://%s', certificate-authority: %[3]s}}], users: [{name: c, user: {tokenFile: %[2]s}}]}" >/kubeconfig
PICKET_KUBECONFIG=/kubeconfig /client/picket get --raw /api --request-timeout=2s 2>&1`
)

func TestRealPodsReachTheAPI(t *testing.T) {
	if !inMachine(t) {
		return
	}
	const address, mounted = "10.87.0.1", "/var/run/secrets/kubernetes.io/serviceaccount"
	run := func(command string) string {
		t.Helper()
		out, err := exec.Command("sh", "-ec", command).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
		return string(out)
	}
	h := newRealHost(t)
	h.start()
	kubectl := h.kubectl()
	deploy := func(name string, hostNetwork bool, volume, mount string) {
		kubectl.Run(fmt.Sprintf(apiClientDaemon, name, hostNetwork, shared.binaries, volume, mount), "apply", "-f", "-")
		kubectl.Run("", "rollout", "status", "ds/"+name, "--timeout=60s")
	}
	inPod := func(name, script string) string {
		return kubectl.Try("", "exec", "ds/"+name, "--", "sh", "-c", script).Out
	}
	reaches := func(name, server, dir string) {
		t.Helper()
		h.eventually(name+" reaches "+server, func() bool {
			return strings.Contains(inPod(name, fmt.Sprintf(askAPI, server, dir+"/token", dir+"/ca.crt")), "APIVersions")
		})
	}
	bothReach := func() {
		t.Helper()
		reaches("bridge", "kubernetes.default.svc", mounted)
		reaches("host", "kubernetes.default.svc.cluster.local", mounted)
	}
	restart := func(address string) *agent.Agent {
		h.stop()
		h.cfg.PodAPI.Address = address
		return h.start()
	}
	defaults := func(namespace string) string {
		return strings.Join(strings.Fields(kubectl.Run("", "get", "sa,cm", "-n", namespace, "-o", "name")), " ")
	}

	deploy("old", false, "", "")
	if got := defaults("default") + inPod("old", "env | grep KUBERNETES; grep kubernetes /etc/hosts; ls "+mounted); got != "" {
		t.Errorf("the API is off, but there is %q", got)
	}

	// Another program has the listener's port at first. Port 443 stays in use, and the firewall drops what it does not know.
	blocker, err := net.Listen("tcp4", ":9749")
	if err != nil {
		t.Fatal(err)
	}
	ingress, err := net.Listen("tcp4", ":443")
	if err != nil {
		t.Fatal(err)
	}
	defer ingress.Close()
	run("iptables -P INPUT DROP; iptables -A INPUT -i lo -j ACCEPT")
	restart(address)
	unavailable := func() bool { return h.nodeCondition(condition.PodAPIUnavailable) != "" }
	h.eventually("the event appears", func() bool { return strings.Contains(kubectl.Run("", "get", "events", "-A"), "PodAPINotServed") })
	if unavailable() {
		t.Error("the Node has the condition, although no pod needs a token")
	}
	deploy("early", true, projectedVolume, projectedMount)
	if got := inPod("early", "env | grep KUBERNETES; ls /own"); got != "ca.crt\n" {
		t.Errorf("the API is not served, but a container has %q", got)
	}
	before := h.pids()
	h.eventually("the condition appears", unavailable)
	blocker.Close()
	h.eventually("the condition disappears", func() bool { return !unavailable() })
	if now := h.pids(); !maps.Equal(now, before) {
		t.Errorf("the running container was restarted: %v, before %v", now, before)
	}

	deploy("bridge", false, projectedVolume, projectedMount)
	deploy("host", true, "", "")
	bothReach()
	reaches("bridge", "$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT", "/own")
	if got := inPod("bridge", fmt.Sprintf(askAPI, "kubernetes", "/own/vault", "/own/ca.crt")); !strings.Contains(got, "logged in") {
		t.Errorf("a token for another audience got %q", got)
	}
	if got := inPod("host", "cat "+mounted+"/namespace; grep -c 'serviceaccount tmpfs ro' /proc/mounts"); got != "default1\n" {
		t.Errorf("namespace and read-only tmpfs mounts: %q", got)
	}

	before = h.pids()
	restart(address)
	bothReach()
	run("iptables -t nat -F; iptables -F INPUT; iptables -A INPUT -i lo -j ACCEPT")
	bothReach()
	if now := h.pids(); !maps.Equal(now, before) {
		t.Errorf("containers were restarted: %v, before %v", now, before)
	}

	kubectl.Run("", "create", "namespace", "logs")
	kubectl.Run("", "delete", "sa,cm", "--all", "-n", "logs", "--timeout=20s")
	if got := defaults("logs"); got != "serviceaccount/default configmap/kube-root-ca.crt" {
		t.Errorf("a namespace has %q", got)
	}
	kubectl.Run("", "delete", "namespace", "logs", "--timeout=20s")
	if got := kubectl.Run("", "get", "sa,cm", "-A"); strings.Contains(got, "logs") {
		t.Errorf("a deleted namespace has objects:\n%s", got)
	}

	// The keys are replaced as docs/kubernetes.md describes. The new pods are on the network of a CNI configuration.
	oldToken := inPod("bridge", "cat "+mounted+"/token")
	run("rm " + h.cfg.DataDir + "/pod-api-keys.json")
	h.cfg.Runtime.CNIConf = writeCNIConf(t)
	restart(address)
	kubectl.Run("", "delete", "pods", "--all", "--timeout=60s")
	bothReach()
	if got := inPod("bridge", "echo "+oldToken+" >/old; ip address; "+fmt.Sprintf(askAPI, "kubernetes", "/old", "/own/ca.crt")); !strings.Contains(got, "logged in") ||
		!strings.Contains(got, "inet 10.92.0.") {
		t.Errorf("want an address of the CNI configuration, and a refusal of the old token:\n%s", got)
	}

	second := h.runtimeConfig()
	second.Namespace = "second"
	expectUnsuitable(t, second, "another picketd")
	h.cfg.Runtime.CNIConf = ""
	restart("")
	h.eventually("the address and the rules are removed", func() bool { return !strings.Contains(run("iptables-save; ip route show table local"), address) })

	host := h.runtimeConfig()
	run("ip link add lan type bridge; ip link set lan up; ip route add 10.0.0.0/8 dev lan")
	expectUnsuitable(t, host, "")
	run("ip route add 10.87.0.0/16 dev lan")
	expectUnsuitable(t, host, "a route to 10.87.0.0/16")
	run("ip address add 10.87.0.5/24 dev lan")
	expectUnsuitable(t, host, "interface lan has 10.87.0.5/24")
	run("ip link delete lan")
	for podCIDR, want := range map[string]string{"10.80.0.0/12": "is in runtime.podCIDR", "fd00:88::/64": "add an IPv4 subnet"} {
		host.PodCIDR = podCIDR
		expectUnsuitable(t, host, want)
	}
}

// expectUnsuitable checks why a host cannot have the API at the default address. "" means that it can.
func expectUnsuitable(t *testing.T, host runtime.Config, want string) {
	t.Helper()
	err := host.NewRedirect().Check(netip.MustParseAddr(agent.DefaultPodAPIAddress))
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

// writeCNIConf returns the path of a CNI configuration with the bridge cni0 and the subnet 10.92.0.0/24.
func writeCNIConf(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, "own.conflist")
	conf := fmt.Sprintf(`{"cniVersion": "0.4.0", "name": "own", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
  "ipam": {"type": "host-local", "subnet": "10.92.0.0/24", "dataDir": %q}}]}`, dir)
	if err := os.WriteFile(path, []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
