//go:build realhost

package e2e

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/transport"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

// proxyAccounts lets kube-rbac-proxy review tokens. The talker is its client.
const proxyAccounts = `
{apiVersion: v1, kind: Namespace, metadata: {name: monitoring}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: node-exporter, namespace: monitoring}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: node-exporter}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:auth-delegator"}
subjects: [{kind: ServiceAccount, name: node-exporter, namespace: monitoring}]
---
`

const scrapeRule = `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: scrape}
rules: [{nonResourceURLs: [/metrics], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: scrape}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: scrape}
subjects: [{kind: ServiceAccount, name: default, namespace: default}]
`

// kube-rbac-proxy protects node-exporter in the DaemonSet of kube-prometheus.
func TestRealDaemonsRBACProxy(t *testing.T) {
	proxy := daemonImage(t, "kube-rbac-proxy", "PICKET_KUBE_RBAC_PROXY", "no make target provides it")
	published, err := os.ReadFile("../../../shared/corpus/prometheus-operator__kube-prometheus__manifests__nodeExporter-daemonset.yaml")
	if err != nil {
		t.Skipf("the corpus of real manifests is missing: %v", err)
	}
	f, door, plain := newDaemonFleet(t)
	exporter, err := runtimetest.NodeExporterImage()
	f.Must(err)
	f.pushImage("node-exporter:1", exporter)
	f.pushImage("kube-rbac-proxy:1", proxy)
	manifest := regexp.MustCompile(` image: \S+/(\S+):\S+`).ReplaceAllString(string(published), " image: $1:1")
	f.Run(door, talker+"---"+proxyAccounts+manifest, "apply", "-f", "-")

	tokens := map[*lab.Host]string{}
	for _, h := range f.Hosts {
		tokens[h] = f.Run(h, "", "exec", f.awaitRunningPod(h, "talker").Name, "--", "cat", "/var/run/secrets/kubernetes.io/serviceaccount/token")
		f.awaitProxy(h, tokens[h], "403 Forbidden")
	}
	f.awaitProxy(plain, tokens[door], "401 Unauthorized")
	f.Run(door, scrapeRule, "apply", "-f", "-")
	for _, h := range f.Hosts {
		f.awaitProxy(h, tokens[h], "node_memory_MemTotal_bytes") // the proxy caches a refusal for 30 s
	}
}

// awaitProxy waits until the body or the error of a scrape contains want.
func (f *realFleet) awaitProxy(h *lab.Host, token, want string) {
	f.T.Helper()
	connections := &http.Transport{DialContext: h.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} // the proxy signs its own certificate
	defer connections.CloseIdleConnections()
	client := &http.Client{Timeout: 30 * time.Second, Transport: transport.NewBearerAuthRoundTripper(token, connections)}
	f.awaitDaemon(h, f.awaitSelectedPod(h, "app.kubernetes.io/name=node-exporter"), func() error {
		text, err := fetch(client, "https://"+net.JoinHostPort(h.Address.String(), "9100")+"/metrics")
		if got := fmt.Sprint(err, " ", string(text)); !strings.Contains(got, want) {
			return fmt.Errorf("want %q, got %.500s", want, got)
		}
		return nil
	})
}
