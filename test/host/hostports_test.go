//go:build realhost

package host

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime/runtimetest"
)

// httpd is a DaemonSet that answers with its name on a port.
func httpd(name string, hostNetwork bool, port int, ports string) string {
	command := fmt.Sprintf("mkdir /www; echo %s >/www/index.html; exec httpd -f -p %d -h /www", name, port)
	return fmt.Sprintf(`{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: %[1]s}, spec: {selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {hostNetwork: %[2]t,
    containers: [{name: %[1]s, image: "busybox:1", command: [sh, -c, %[3]q], ports: [%[4]s]}]}}}}`, name, hostNetwork, command, ports)
}

// A hostPort takes no traffic from a daemon that listens on the host.
func TestRealHostPort(t *testing.T) {
	if !inMachine(t) {
		return
	}
	h := newRealHost(t)
	h.start()
	kubectl := h.kubectl()
	answer := func() string {
		r, err := http.Get("http://" + runtimetest.MachineAddress + ":8000/")
		if err != nil {
			return err.Error()
		}
		defer r.Body.Close()
		text, _ := io.ReadAll(r.Body) // what is cut short is no answer
		return strings.TrimSpace(string(text))
	}
	kubectl.Run(httpd("first", true, 8000, "{containerPort: 8000}"), "apply", "-f", "-")
	h.eventually("the first one answers", func() bool { return answer() == "first" })
	kubectl.Run(httpd("second", false, 80, "{containerPort: 80, hostPort: 8000}"), "apply", "-f", "-")
	waits := func() bool {
		return strings.Contains(kubectl.Run("", "describe", "pods", "-l", "app=second"), "FailedScheduling")
	}
	h.eventually("the second one waits", waits)
	h.stop()
	h.start()
	h.eventually("it waits again", waits)
	if got := answer(); got != "first" || len(h.pids()) != 1 {
		t.Errorf("the port answers %q, running are %v", got, h.pids())
	}
	kubectl.Run("", "delete", "ds/first")
	h.eventually("the port is the second one's", func() bool { return answer() == "second" })
}
