package jobcmd

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"
)

// A timer must not take one host after another down with a kernel that has broken the first.
func TestUnattendedRebootRespectsTheLastJob(t *testing.T) {
	for condition, want := range map[batchv1.JobConditionType]string{
		batchv1.JobFailed:    "Find the cause, and then run: picket delete job/reboot-unattended",
		batchv1.JobSuspended: "has not finished, so no second reboot was started.\n<nil>",
		batchv1.JobComplete:  "No reboot is planned more than 2 hours ahead",
	} {
		var out bytes.Buffer
		c := &rebootCommand{namespace: "default", text: &out, window: time.Now().UTC().Add(72*time.Hour).Format("Mon") + " 01:00-02:00 UTC"}
		last := c.newJob()
		last.Name, last.Status.Conditions = unattendedJob, []batchv1.JobCondition{{Type: condition, Status: corev1.ConditionTrue}}
		manual := c.newJob()
		manual.Name, manual.CreationTimestamp.Time = "reboot-x", time.Now()
		manual.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: corev1.ConditionTrue}}
		client := fake.NewClientset(last, manual)
		c.client = client
		if err := c.runUnattended(t.Context()); !strings.Contains(out.String()+fmt.Sprint(err), want) || len(client.Actions()) > 2 {
			t.Errorf("%s: got %q and %v after %d requests, want %q", condition, out.String(), err, len(client.Actions()), want)
		}
	}
}
