package pod

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime"
)

// fakeAPI has one ServiceAccount, under every name.
type fakeAPI struct{ automount *bool }

func (fakeAPI) Serves(*corev1.Pod) bool        { return true }
func (fakeAPI) Address() string                { return "10.87.0.1" }
func (fakeAPI) CACertificate() ([]byte, error) { return []byte("authority"), nil }
func (fakeAPI) Token(_ *corev1.Pod, audience string) (string, error) {
	return "token for " + audience, nil
}

func (a fakeAPI) ServiceAccount(string, string) (*corev1.ServiceAccount, bool) {
	return &corev1.ServiceAccount{AutomountServiceAccountToken: a.automount}, true
}

func TestOwnVariablesAndAliasesOverrideThoseOfTheAPI(t *testing.T) {
	r := testFacts()
	r.api = fakeAPI{}
	env, err := r.resolveEnv(&corev1.Container{Env: []corev1.EnvVar{
		{Name: "KUBERNETES_SERVICE_PORT", Value: "6443"}, {Name: "URL", Value: "$(KUBERNETES_SERVICE_HOST):$(KUBERNETES_SERVICE_PORT)"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	expect(t, "URL", env.values["URL"], "10.87.0.1:6443")
	expect(t, "link", env.values["KUBERNETES_PORT_443_TCP"], "tcp://10.87.0.1:443")

	r.pod.Namespace = "logs"
	r.pod.Spec.HostAliases = []corev1.HostAlias{{IP: "192.0.2.1", Hostnames: []string{"kubernetes.default"}}}
	expect(t, "hosts", strings.Join(strings.Fields(r.apiHostsEntry()), " "),
		"# The API of this host. 10.87.0.1 kubernetes.default.svc.cluster.local kubernetes.default.svc kubernetes.default.svc.cluster.local.")
}

func TestNodeNameResolves(t *testing.T) {
	r := testFacts()
	r.api, r.host.NodeName, r.host.IPs = fakeAPI{}, "host", []string{"192.0.2.7"}
	for alias, want := range map[string]bool{"other": true, "host": false} {
		r.pod.Spec.HostAliases = []corev1.HostAlias{{IP: "192.0.2.1", Hostnames: []string{alias}}}
		if hosts, err := r.hostsFile(hostFiles{}); err != nil || strings.Contains(hosts, "192.0.2.7\thost\n") != want {
			t.Errorf("with the alias %s: %v\n%s", alias, err, hosts)
		}
	}
	expect(t, "after a comment", r.nodeHostsEntry("127.0.0.1 localhost # this host\n"), "\n# The Node of this pod.\n192.0.2.7\thost\n")
	r.pod.Spec.HostNetwork, r.host.Hostname = true, "Host"
	expect(t, "the pod's own hostname", r.nodeHostsEntry(""), "")
}

func TestPodOverridesAutomountOfServiceAccount(t *testing.T) {
	yes, no := new(true), new(false)
	for i, c := range []struct {
		pod, account *bool
		want         bool
	}{{nil, nil, true}, {nil, no, false}, {yes, no, true}, {no, yes, false}} {
		r := testFacts()
		r.api, r.pod.Spec.AutomountServiceAccountToken = fakeAPI{c.account}, c.pod
		if got := r.automountsToken(); got != c.want {
			t.Errorf("case %d: got %t", i, got)
		}
	}
}

func TestOwnMountsReplaceTheToken(t *testing.T) {
	for own, wantEvent := range map[string]string{
		tokenDir + "/": "", tokenDir + "/token": "", "/run/secrets/kubernetes.io/serviceaccount": "", "/var/run": "TokenNotMounted",
	} {
		r, event := testFacts(), ""
		r.api, r.dir, r.pod.Spec.ServiceAccountName = fakeAPI{}, t.TempDir(), "shipper"
		x := &executor{cfg: &Config{OnEvent: func(_ *corev1.Pod, _, reason, _ string) { event = reason }}}
		mounts, err := x.addTokenMount(volumes{r}, "c", []runtime.Mount{{Destination: own, ReadOnly: true}})
		if len(mounts) != 1 || err != nil || event != wantEvent {
			t.Errorf("%s: mounts %v, error %v, event %q", own, mounts, err, event)
		}
	}
}
