//go:build realhost

package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab"
)

const talker = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: talker}
spec:
  selector: {matchLabels: {app: talker}}
  template:
    metadata: {labels: {app: talker, team: platform}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: talk
        image: busybox:latest
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "while true; do echo hello from $HOSTNAME; sleep 1; done"]
        resources: {limits: {memory: 64Mi}}
`

// The example's OpenTelemetry collector ships log records with metadata and the kubelet's metrics. While the door is down, it does so for a
// new pod, and after its own replacement.
func TestRealDaemonsCollector(t *testing.T) {
	collector := daemonImage(t, "collector", "PICKET_COLLECTOR", "run make daemons-test")
	f, door, plain := newDaemonFleet(t)
	// The lab's hosts share one file system, so each has its logs below its own directory instead of /var/log/pods.
	manifest := strings.NewReplacer(
		" path: /var/log/pods", " path: "+f.Dir,
		" mountPath: /var/log/pods", " mountPath: /var/log/pods\n              subPathExpr: $(K8S_NODE_NAME)/logs/pods",
		" path: /var/lib/otel-collector", " path: "+f.Dir,
		" mountPath: /state", " mountPath: /state\n              subPathExpr: $(K8S_NODE_NAME)/otel-collector",
	).Replace(f.example("otel-collector.yaml", collector))
	f.Run(door, manifest+"---"+talker, "apply", "-f", "-")
	f.awaitCollected(door)
	f.awaitCollected(plain)
	f.awaitHealthy(door, f.awaitRunningPod(door, "otel-collector"))

	f.expectLineBetweenCollectors(door, manifest)

	f.Must(door.Crash())
	for _, app := range []string{"talker", "otel-collector"} {
		f.replacePods(plain, app)
		f.awaitCollected(plain)
	}
}

// expectLineBetweenCollectors logs a line while no collector runs. The next collector must read it.
func (f *realFleet) expectLineBetweenCollectors(door *lab.Host, manifest string) {
	f.T.Helper()
	const line = "a line between two collectors"
	f.Run(door, "", "delete", "-n", "kube-system", "daemonset/otel-collector")
	f.Until("no collector runs", func() bool {
		pods, err := f.Try(door, "", "get", "pods", "-n", "kube-system", "-l", "app=otel-collector", "-o", "name")
		return err == nil && !strings.Contains(pods, "otel-collector")
	})
	f.Run(door, "", "exec", f.awaitRunningPod(door, "talker").Name, "--", "sh", "-c", "echo "+line+" >/proc/1/fd/1")

	f.Run(door, manifest, "apply", "-f", "-", "--wait")
	collector := f.awaitRunningPod(door, "otel-collector")
	f.Until("the collector has the line", func() bool {
		log, err := f.Try(door, "", "logs", "-n", collector.Namespace, collector.Name)
		return err == nil && strings.Contains(log, line)
	})
}

// awaitCollected waits until the host's collector has printed a log record of the talker, and the metrics of it and of the host.
func (f *realFleet) awaitCollected(h *lab.Host) {
	f.T.Helper()
	collector, pod := f.awaitRunningPod(h, "otel-collector"), f.awaitRunningPod(h, "talker")
	node := []string{"k8s.node.name=" + h.Name}
	ofPod := append([]string{
		"k8s.cluster.uid=" + f.Run(h, "", "get", "namespace", "kube-system", "-o", "jsonpath={.metadata.uid}"), "k8s.namespace.name=default",
		"k8s.daemonset.name=talker", "k8s.pod.name=" + pod.Name, "k8s.pod.uid=" + string(pod.UID), "app=talker", "team=platform",
	}, node...)
	ofContainer := append([]string{"k8s.container.name=talk", "container.image.tag=latest"}, ofPod...)
	const usage = "cpu.time cpu.usage memory.available memory.usage memory.rss memory.working_set memory.page_faults memory.major_page_faults"
	want := map[string][]string{"hello from " + pod.Name + " ": ofContainer}
	for name := range strings.FieldsSeq(usage) {
		want["container."+name+"{"] = ofContainer
	}
	for name := range strings.FieldsSeq(usage + " network.io network.errors") {
		want["k8s.pod."+name+"{"], want["k8s.node."+name+"{"] = ofPod, node
	}
	want["k8s.node.filesystem.usage{"] = node

	var log string
	f.awaitDaemon(h, collector, func() (err error) {
		if log, err = f.Try(h, "", "logs", "-n", collector.Namespace, collector.Name); err != nil {
			return err
		}
		for start, attributes := range want {
			if !hasRecord(log, start, attributes) {
				return fmt.Errorf("no record starts with %q and has %v", start, attributes)
			}
		}
		return nil
	})
	if problems := regexp.MustCompile(`(?m)^(\S+\terror\t|E\d{4} ).*`).FindAllString(log, 5); problems != nil {
		f.T.Errorf("the collector on %s logs errors:\n%s", h.Name, strings.Join(problems, "\n"))
	}
}

// resourceLine precedes the records of a resource in the output of the debug exporter, and has the resource's attributes.
var resourceLine = regexp.MustCompile(`Resource(Log|Metrics) #\d+`)

func hasRecord(log, start string, attributes []string) bool {
	var resource []string
	for line := range strings.Lines(log) {
		if resourceLine.MatchString(line) {
			resource = strings.Fields(line)
		} else if strings.HasPrefix(line, start) && !slices.ContainsFunc(attributes, func(a string) bool { return !slices.Contains(resource, a) }) {
			return true
		}
	}
	return false
}
