//go:build realhost

package e2e

import (
	"context"
	"net"
	"regexp"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

const whoServices = `
{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: services}, spec: {cidrs: [10.96.0.0/16]}}
---
{apiVersion: v1, kind: Service, metadata: {name: who}, spec: {selector: {app: who}, ports: [{port: 8080}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: who-pods}, spec: {clusterIP: None, selector: {app: who}, ports: [{port: 8080}]}}
`

// The example's CoreDNS resolves Services for the pods of its host, also on a plain host while the door is down.
func TestRealDaemonsCoreDNS(t *testing.T) {
	image := daemonImage(t, "coredns", "PICKET_COREDNS", "run make daemons-test")
	f := newRealFleet(t, 2, 0, lab.Options{
		NoDoor: func(i int) bool { return i > 0 },
		Config: func(_ int, config map[string]any) { config["runtime.clusterDNS"] = []string{"10.87.0.1"} },
	})
	door, plain := f.Hosts[0], f.Hosts[1]
	f.pushImage("who:1", runtimetest.Image{})
	f.Run(door, fleetPodRange, "apply", "-f", "-")
	f.routeTo(door, plain)
	f.routeTo(plain, door)
	// No query may leave the lab.
	f.Run(door, regexp.MustCompile(` *forward .*\n`).ReplaceAllString(f.example("../dns/coredns.yaml", image), ""), "apply", "-f", "-")
	f.Run(door, "", "apply", "-f", "testdata/daemons/who.yaml")
	f.Run(door, whoServices, "apply", "-f", "-")
	near, far := f.awaitRunningPod(door, "who"), f.awaitRunningPod(plain, "who")
	clusterIP := strings.TrimSpace(f.Run(door, "", "get", "service", "who", "-o", "jsonpath={.spec.clusterIP}"))
	if !strings.HasPrefix(clusterIP, "10.96.") {
		t.Fatalf("the Service has the address %q", clusterIP)
	}
	f.awaitExec(plain, far, "Address: "+clusterIP+"\n", "nslookup", "-type=a", "who") // through the search domains
	for _, address := range []string{near.Status.PodIP, far.Status.PodIP} {
		f.awaitExec(plain, far, "Address: "+address+"\n", "nslookup", "-type=a", "who-pods.default.svc.cluster.local")
	}
	host := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return plain.Dial(ctx, network, "10.87.0.1:53")
	}}
	f.awaitDaemon(plain, far, func() error { // as picketd's check, and pods with ClusterFirstWithHostNet
		_, err := host.LookupTXT(t.Context(), "dns-version.cluster.local.")
		return err
	})
	f.awaitHealthy(door, near)

	f.Must(door.Stop())
	f.replacePods(plain, "coredns")
	f.awaitRunningPod(plain, "coredns")
	f.awaitExec(plain, far, "Address: "+clusterIP+"\n", "nslookup", "-type=a", "who.default.svc.cluster.local")
}
