//go:build upgrade

package upgrade

import (
	"fmt"
	"strings"
)

const jobOnEveryHost = `apiVersion: batch/v1
kind: Job
metadata:
  name: once
  annotations: {picket.io/run-on: EveryHost}
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
      - {name: main, image: busybox, command: ["true"]}
`

// checkJobsAreRejected expects a fleet in which only the first host is upgraded. No host accepts a Job, which the others would not run.
func (f *fleet) checkJobsAreRejected() {
	f.T.Helper()
	one, two := f.Hosts[0], f.Hosts[1]
	if _, err := f.Try(one, jobOnEveryHost, "apply", "-f", "-"); !strings.Contains(fmt.Sprint(err), "Jobs cannot be created, because") ||
		!strings.Contains(fmt.Sprint(err), two.Name) {
		f.T.Errorf("a Job on the upgraded host: %v", err)
	}
	if out, err := f.Try(two, jobOnEveryHost, "apply", "-f", "-"); err == nil {
		f.T.Errorf("a Job on an older host: %s", out)
	}
}
