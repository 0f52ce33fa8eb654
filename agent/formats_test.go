package agent_test

import (
	"encoding/hex"
	"encoding/json"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

// What hosts tell each other through package cluster stays as the first release writes and reads it. What is added is left out where there
// is nothing to say.
func TestFormatsBetweenHosts(t *testing.T) {
	at := time.Unix(1800000000, 0)
	word := nodes.NewStatus(at)
	word.ContainerdUp, word.Pressures[nodes.DiskPressure].On = true, true
	if got := hex.EncodeToString(word.Encode()); got != "0209"+"80c8ceb40d"+"80c8ceb40d"+"80c8ceb40d"+"80c8ceb40d" {
		t.Errorf("a host's word is %s", got)
	}
	e := objects.NewExclusion(daemonset.Common{Generation: 7, Hash: [32]byte{1, 2, 31: 3}, Changes: 5}, 300, 2)
	if w := e.Write(agenttest.Web, "host-03"); w.Key != "Exclusion/default/web/host-03" || w.Version.Generation != 7 || len(w.Body) > 0 ||
		hex.EncodeToString(w.Version.Hash[:]) != "01020000000000000000000000000000"+"00000005"+"000000000000012c"+"00000002" {
		t.Errorf("an exclusion is %+v", w)
	}
	images, err := objects.Images{}.With("5d9c", map[string]string{"app:1": "sha256:12", "web:1": objects.DigestUnknown}).Write(agenttest.Web, 7, cluster.Version{Generation: 6}, "picketd")
	if err != nil || images.Key != "Images/default/web" || images.Version.Generation != 7<<8 || images.Version.Hash[0] != 1 ||
		string(images.Body) != `{"revisions":[{"revision":"5d9c","digests":{"app:1":"sha256:12","web:1":""}}]}` {
		t.Errorf("images are %+v with %s, %v", images, images.Body, err)
	}
	lookup := objects.LookupFailure{Host: "host-01", At: at.UTC(), Message: "503", Unreachable: true, RetryAfterSeconds: 60, Fallback: true, Imported: true}
	images, err = objects.Images{}.WithFailure("5d9c", "app:1", "sha256:12", lookup).Write(agenttest.Web, 7, cluster.Version{}, "picketd")
	if err != nil || string(images.Body) != `{"revisions":[{"revision":"5d9c","digests":{"app:1":"sha256:12"},"failures":{"app:1":{"host":"host-01",`+
		`"at":"2027-01-15T08:00:00Z","message":"503","unreachable":true,"retryAfterSeconds":60,"fallback":true,"imported":true}}}]}` {
		t.Errorf("images with a failed lookup are %s, %v", images.Body, err)
	}
	failed := failure.Failure{Revision: 2, RevisionHash: "5d9c", At: at.UTC(), Host: "host-03", Check: []wavecheck.Result{{Host: "h", Outcome: wavecheck.Failed, Value: "0"}}}
	failed.Cause = failure.Cause{Reason: failure.Exited, Pod: "p", Container: "c", Message: "m"}
	failed.SetExit(137)
	failures, err := objects.Failures{failed}.Write(agenttest.Web, 7, cluster.Version{})
	if err != nil || failures.Key != "Failures/default/web" || failures.Version.Generation != 7<<8 || string(failures.Body) != `{"failures":[{"revision":2,`+
		`"revisionHash":"5d9c","at":"2027-01-15T08:00:00Z","host":"host-03","reason":"Exited","pod":"p","container":"c","exitCode":137,"signal":9,"message":"m",`+
		`"check":[{"host":"h","outcome":"Failed","value":"0"}]}]}` {
		t.Errorf("failures are %+v with %s, %v", failures, failures.Body, err)
	}
	host := nodes.Report{
		Created: metav1.NewTime(at), ConfigFile: "/etc/picket/picketd.yaml", Labels: map[string]string{"a": "b"},
		Taints: []corev1.Taint{{Key: "k", Effect: corev1.TaintEffectNoSchedule}}, Addresses: []corev1.NodeAddress{{Type: corev1.NodeHostName, Address: "host-01"}},
		Capacity: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("2")}, MetricsPort: 9747,
		Problems: map[corev1.NodeConditionType]nodes.Problem{"Wrong": {Reason: "Because", Message: "it is", Since: metav1.NewTime(at)}},
	}
	const text = `{"created":"2027-01-15T08:00:00Z","configFile":"/etc/picket/picketd.yaml","labels":{"a":"b"},"taints":[{"key":"k","effect":"NoSchedule"}],` +
		`"addresses":[{"type":"Hostname","address":"host-01"}],"capacity":{"cpu":"2"},"info":{"machineID":"","systemUUID":"","bootID":"","kernelVersion":"",` +
		`"osImage":"","containerRuntimeVersion":"","kubeletVersion":"","kubeProxyVersion":"","operatingSystem":"","architecture":""},` +
		`"complaints":{"Wrong":{"reason":"Because","message":"it is","since":"2027-01-15T08:00:00Z"}},"metricsPort":9747}`
	if got, err := json.Marshal(host); err != nil || string(got) != text {
		t.Errorf("%v: a host says of itself\n%s", err, got)
	}
	findings := []finding.Finding{{Message: "m", Host: "h", Cause: finding.PortBlocked, Namespace: "n", DaemonSet: "d", Pod: "p"}, {Cause: finding.LargePacketsLost}}
	if got, err := json.Marshal(nodes.Problem{Findings: findings}); err != nil || string(got) != `{"reason":"","message":"","since":null,"findings":[`+
		`{"message":"m","host":"h","cause":"PortBlocked","namespace":"n","daemonSet":"d","pod":"p"},{"message":"","cause":"LargePacketsLost"}]}` {
		t.Errorf("%v: a problem with findings is %s", err, got)
	}
	var heard nodes.Report
	if err := json.Unmarshal([]byte(text[:len(text)-1]+`,"later":{"more":1}}`), &heard); err != nil || heard.Problems["Wrong"].Reason != "Because" {
		t.Errorf("%v: heard is %+v", err, heard)
	}
}
