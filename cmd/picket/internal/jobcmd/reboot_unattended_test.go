package jobcmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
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
		c.client = serveJobs(t, *last, *manual)
		if err := c.runUnattended(t.Context()); !strings.Contains(out.String()+fmt.Sprint(err), want) {
			t.Errorf("%s: got %q and %v, want %q", condition, out.String(), err, want)
		}
	}
}

// serveJobs returns a client that can read the Jobs. Any other request fails the test.
func serveJobs(t *testing.T, jobs ...batchv1.Job) kubernetes.Interface {
	t.Helper()
	answers := map[string]any{"GET /apis/batch/v1/jobs": batchv1.JobList{Items: jobs}}
	for _, j := range jobs {
		answers["GET /apis/batch/v1/namespaces/default/jobs/"+j.Name] = j
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer, ok := answers[r.Method+" "+r.URL.Path]
		if !ok {
			t.Errorf("unexpected request: %s %s", r.Method, r.URL.Path)
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(server.Close)
	return kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})
}
