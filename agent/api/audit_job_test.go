package api_test

import (
	"strings"
	"testing"

	"github.com/picketd/picket/agent/api/apitest"
)

func TestAuditOfJobs(t *testing.T) {
	log := &auditLog{}
	alice := apitest.Start(t, log.configure).Kubectl(t, "alice", apitest.Admins)
	const required = "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: "
	for _, tt := range []struct{ name, verb, placement, args, hosts, command string }{
		{"all", "create", "", `["-c", "echo $$HOME"]`, "all", "sh -c 'echo $HOME'"},
		{"applied", "apply --server-side", "nodeSelector: {rack: a}", "[]", "rack=a", "sh"},
		{
			"labels", "create", required + "[{matchExpressions: [{key: a, operator: In, values: [b]}, {key: c, operator: NotIn, values: [d, e]}, {key: f, operator: DoesNotExist}]}]}}}",
			"[]", "a=b,c notin (d,e),!f", "sh",
		},
		{
			"names", "create", required + "[{matchFields: [{key: metadata.name, operator: In, values: [h1]}]}, {matchFields: [{key: metadata.name, operator: In, values: [h2]}]}]}}}",
			"[" + strings.Repeat("x", 3000) + "]", "h1 or h2", "sh " + strings.Repeat("x", 2045) + "... (3003 bytes)",
		},
	} {
		alice.Run(`apiVersion: batch/v1
kind: Job
metadata: {name: `+tt.name+`, annotations: {picket.io/run-on: EveryHost}}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: c, image: busybox, command: [sh], args: `+tt.args+`}]
      `+tt.placement+"\n", append(strings.Fields(tt.verb), "-f", "-")...)
		l := log.take(t, 1)[0]
		if l.User != "alice" || l.Name != tt.name || l.Hosts != tt.hosts || l.Image != "busybox" || l.Command != tt.command {
			t.Errorf("%s: the audit line is %+v", tt.name, l)
		}
	}
}
