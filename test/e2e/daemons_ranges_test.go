//go:build realhost

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

const fleetPodRange = "{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: pods}, spec: {ipv4: 10.244.0.0/16, perNodeHostBits: 8}}"

// A running fleet gets pod ranges and static routes. The Prometheus job that the docs recommend never scrapes the wrong pod.
func TestRealDaemonsPodRanges(t *testing.T) {
	image := daemonImage(t, "prometheus", "PICKET_PROMETHEUS", "run make daemons-test")
	f := newRealFleet(t, 2, 0, lab.Options{
		NoDoor: func(i int) bool { return i > 0 },
		Config: func(_ int, config map[string]any) { delete(config, "runtime.podCIDR") },
	})
	door, plain := f.Hosts[0], f.Hosts[1]
	f.pushImage("prometheus:1", image)
	f.pushImage("who:1", runtimetest.Image{})
	f.Run(door, "", "apply", "-f", "testdata/daemons/who.yaml")
	f.Run(door, readFile(t, "testdata/daemons/prometheus-central.yaml")+recommendedJob(t), "apply", "-f", "-")
	old := f.awaitRunningPod(plain, "who")
	f.awaitQuery(door, `who{job="unfiltered", node="host-02", self="host-01"} unless on () up{job="pods"}`)

	f.Run(door, fleetPodRange, "apply", "-f", "-")
	f.routeTo(plain, door)
	plainRange := f.routeTo(door, plain)
	f.Until("picket status lists the pod with its old address", func() bool {
		out, _ := f.Try(door, "", "status")
		return strings.Contains(out, "picket delete pod -n default "+old.Name)
	})
	f.replacePods(door, "who")
	f.Must(plain.Restart(t.Context()))
	near := f.awaitRunningPod(door, "who")
	f.awaitReply(door, near, plain.Address.String(), `self="host-02"`) // through the host port
	f.awaitReply(plain, old, near.Status.PodIP, fmt.Sprintf(`self="host-01",client="%s"`, plain.Address))
	if now := f.awaitRunningPod(plain, "who"); now.UID != old.UID || now.Status.PodIP != old.Status.PodIP || now.Status.ContainerStatuses[0].RestartCount > 0 {
		t.Errorf("the running pod has changed: %+v", now.Status)
	}

	f.replacePods(plain, "who")
	far := f.awaitRunningPod(plain, "who")
	if !plainRange.Contains(netip.MustParseAddr(far.Status.PodIP)) {
		t.Fatalf("the new pod has %s, which is not in %s", far.Status.PodIP, plainRange)
	}
	f.awaitReply(door, near, far.Status.PodIP, fmt.Sprintf(`self="host-02",client=%q`, near.Status.PodIP))
	f.awaitReply(plain, far, near.Status.PodIP, fmt.Sprintf(`self="host-01",client=%q`, far.Status.PodIP))
	f.awaitQuery(door, `count(who{job="pods", node="host-01", self="host-01"} or who{job="pods", node="host-02", self="host-02"}) == 2`)
	f.awaitQuery(door, `count(count_over_time(who{job="pods"}[1h])) == 2`) // so no other series ever existed
	f.awaitHealthy(door, near)
}

// recommendedJob returns the job for the role pod in the manual, changed to use the pod's token and the path of the test's daemon.
func recommendedJob(t *testing.T) string {
	t.Helper()
	job := regexp.MustCompile(`(?m)^   - job_name: pods.*\n(     .*\n)+`).FindString(readFile(t, "../../docs/design/monitoring.md"))
	if job == "" {
		t.Fatal("docs/design/monitoring.md lacks the job pods")
	}
	return regexp.MustCompile(`, kubeconfig_file: [^}]*`).ReplaceAllString(job, "") + "     metrics_path: /cgi-bin/who\n"
}

// routeTo gives a host a route to the pod range of another host, and a firewall that drops forwarded packets by default.
func (f *realFleet) routeTo(from, to *lab.Host) (podRange netip.Prefix) {
	f.T.Helper()
	f.Until(to.Name+" has a pod range", func() bool {
		out, _ := f.Try(to, "", "get", "node", to.Name, "-o", "jsonpath={.spec.podCIDR}")
		podRange, _ = netip.ParsePrefix(strings.TrimSpace(out))
		return podRange.IsValid()
	})
	f.Must(from.Run("ip", "route", "add", podRange.String(), "via", to.Address.String()))
	f.Must(from.Run("iptables", "--wait", "-P", "FORWARD", "DROP"))
	return podRange
}

// awaitReply waits until a pod's request to the daemon who at an address gets a reply that contains want.
func (f *realFleet) awaitReply(h *lab.Host, from corev1.Pod, address, want string) {
	f.T.Helper()
	f.awaitExec(h, from, want, "timeout", "5", "wget", "-qO-", "http://"+address+":8080/cgi-bin/who")
}

// awaitExec waits until a command in a pod prints want.
func (f *realFleet) awaitExec(h *lab.Host, in corev1.Pod, want string, command ...string) {
	f.T.Helper()
	f.awaitDaemon(h, in, func() error {
		if out, _ := f.Try(h, "", append([]string{"exec", "-n", in.Namespace, in.Name, "--"}, command...)...); !strings.Contains(out, want) {
			return fmt.Errorf("%v printed %q, want %q", command, out, want)
		}
		return nil
	})
}

// awaitQuery waits until the central Prometheus has exactly one result for a query.
func (f *realFleet) awaitQuery(h *lab.Host, query string) {
	f.T.Helper()
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: h.Dial}}
	defer client.CloseIdleConnections()
	api := "http://" + h.Address.String() + ":9090/api/v1/"
	f.awaitDaemon(h, f.awaitRunningPod(h, "central"), func() error {
		var answer struct{ Data struct{ Result []any } }
		text, err := fetch(client, api+"query?query="+url.QueryEscape(query))
		if err != nil || json.Unmarshal(text, &answer) == nil && len(answer.Data.Result) == 1 {
			return err
		}
		series, _ := fetch(client, api+"query?query="+url.QueryEscape(`{__name__=~"up|who"}`))
		return fmt.Errorf("want one result of %s, got %s\nthe series: %s", query, text, series)
	})
}
