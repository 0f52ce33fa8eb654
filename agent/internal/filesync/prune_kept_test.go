package filesync_test

import (
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/prune"
)

func TestPruneKeepsThePermissionsOfRunningPods(t *testing.T) {
	object := func(kind, metadata, rest string) string {
		return "---\n{apiVersion: rbac.authorization.k8s.io/v1, kind: " + kind + ", metadata: {name: " + metadata + "}, " + rest + "}\n"
	}
	rule := func(resource string) string {
		return `rules: [{apiGroups: [""], verbs: [get], resources: [` + resource + "]}]"
	}
	bind := func(kind, role, subject string) string {
		return object(kind+"Binding", "to-"+role, "roleRef: {kind: "+kind+", name: "+role+"}, subjects: [{"+subject+"}]")
	}
	const account = "kind: ServiceAccount, namespace: default, name: "
	withGitFleet(t, 1, func(_ *testing.T, f *gitFleet) {
		f.put("roles.yaml", object("Role", "pods", rule("pods"))+bind("Role", "pods", account+"default")+
			object("Role", "unused", rule("pods"))+bind("Role", "unused", account+"other")+
			object("Role", "old", rule("services"))+bind("Role", "old", account+"default")+
			object("ClusterRole", "part, labels: {of: sum}", rule("nodes"))+
			object("ClusterRole", "sum", "aggregationRule: {clusterRoleSelectors: [{matchLabels: {of: sum}}]}")+
			bind("ClusterRole", "sum", `kind: Group, name: "system:serviceaccounts"`))
		f.put("roles.yaml", object("Role", "renamed", rule("services"))+bind("Role", "renamed", account+"default"))
		expect(f.doors[0], prune.Request{}, "old unused to-old to-unused part:InUse sum:InUse to-sum:InUse pods:InUse to-pods:InUse")
		f.put("web.yaml", "")
		expect(f.doors[0], prune.Request{}, "part sum to-sum settings web pods to-pods")
	})
}

func TestPruneKeepsThePullSecretOfAServiceAccount(t *testing.T) {
	const account = "---\n{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, imagePullSecrets: [{name: login}]}\n"
	withGitFleet(t, 1, func(_ *testing.T, f *gitFleet) {
		f.put("account.yaml", account+"---\n{apiVersion: v1, kind: Secret, metadata: {name: login}}\n")
		f.put("account.yaml", account)
		expect(f.doors[0], prune.Request{}, "login:InUse")
		f.put("web.yaml", "")
		expect(f.doors[0], prune.Request{}, "settings web login")
	})
}

func TestPruneKeepsWhatAnUndoNeeds(t *testing.T) {
	withGitFleet(t, 1, func(t *testing.T, f *gitFleet) {
		h := f.doors[0]
		h.After(time.Minute)
		old := h.Running()[0].ID
		f.put("web.yaml", "---\n"+strings.Replace(webWith("next"), "spec: {selector", "spec: {minReadySeconds: 300, selector", 1)+configMapOf("next"))
		h.After(time.Minute)
		if running := h.Running(); len(running) != 1 || running[0].ID == old {
			t.Fatalf("the pod was not replaced: %v", running)
		}
		expect(h, prune.Request{}, "settings:InUse")
		h.After(5 * time.Minute)
		expect(h, prune.Request{}, "settings")
	})
}

func TestPruneKeepsWhatALateRollbackNeeds(t *testing.T) {
	withGitFleet(t, 1, func(_ *testing.T, f *gitFleet) {
		h := f.doors[0]
		for _, step := range []string{"a", "b"} { // the second write records an outcome on the current revision
			annotated := "{name: web, annotations: {picket.io/on-failure: Rollback, step: " + step + "}}"
			f.put("web.yaml", "---\n"+strings.Replace(webWith("next"), "{name: web}", annotated, 1)+configMapOf("next"))
			h.After(4 * time.Minute)
			expect(h, prune.Request{}, "settings:InUse")
		}
		h.After(4 * time.Minute)
		expect(h, prune.Request{}, "settings")
	})
}

func TestPruneKeepsWhatThePodsOfAFailedJobUse(t *testing.T) {
	withGitFleet(t, 2, func(_ *testing.T, f *gitFleet) {
		h, jobs := f.doors[0], &agenttest.JobFleet{Fleet: f.Fleet}
		f.put("login.yaml", "---\n{apiVersion: v1, kind: Secret, metadata: {name: login}}\n")
		h.After(time.Minute)
		h.Apply(agenttest.TaskOf("", "parallelism: 2", "imagePullSecrets: [{name: login}]"))
		jobs.AwaitTask(f.Hosts[1])
		jobs.ExitTask(f.Hosts[0], 1)
		jobs.ExpectJob(time.Minute, "Failed/BackoffLimitExceeded: Failed Running")
		f.put("login.yaml", "")
		expect(h, prune.Request{}, "login:InUse")
		jobs.ExitTask(f.Hosts[1], 0)
		h.After(time.Minute)
		expect(h, prune.Request{}, "login")
	})
}

func TestPruneKeepsARangeForEachService(t *testing.T) {
	rangeOf := func(name string) string {
		return "---\n{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: " + name + "}, spec: {cidrs: [10.96.0.0/24]}}\n"
	}
	withGitFleet(t, 1, func(_ *testing.T, f *gitFleet) {
		f.put("ranges.yaml", rangeOf("a")+rangeOf("b"))
		f.put("dns.yaml", "---\n{apiVersion: v1, kind: Service, metadata: {name: dns}, spec: {selector: {app: web}, ports: [{port: 53}]}}\n")
		f.put("ranges.yaml", "")
		expect(f.doors[0], prune.Request{}, "a:InUse b:InUse")
		f.put("ranges.yaml", rangeOf("c"))
		expect(f.doors[0], prune.Request{}, "a b")
	})
}
