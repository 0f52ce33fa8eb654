//go:build upgrade

package upgrade

import (
	"strings"

	"github.com/picketd/picket/scripts/lab"
)

// greeting runs on one host at a time, in two waves. So each host needs the acknowledgments of all others, for several views.
const greeting = `apiVersion: batch/v1
kind: Job
metadata:
  name: greeting
  annotations: {picket.io/run-on: EveryHost, picket.io/waves: kubernetes.io/hostname=host-02, picket.io/wave-soak: 0s}
spec:
  template:
    spec:
      restartPolicy: Never
      hostNetwork: true
      containers:
      - name: main
        image: busybox
        command: [echo, hello from $(NODE)]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
`

// runsJob creates a Job through one door, and follows it through another. It must run once on each host.
func (f *fleet) runsJob(writer, reader *lab.Host) {
	f.T.Helper()
	f.apply(writer, greeting)
	f.Run(reader, "", "wait", "job/greeting", "--for=create", "--timeout=30s")
	if _, err := f.Try(reader, "", "wait", "job/greeting", "--for=condition=Complete", "--timeout=45s"); err != nil {
		f.T.Fatalf("the Job does not complete:\n%s", f.Run(reader, "", "why", "job/greeting"))
	}

	out := f.Run(reader, "", "logs", "-l", "batch.kubernetes.io/job-name=greeting")
	for _, h := range f.Hosts {
		if strings.Count(out, "hello from "+h.Name+"\n") != 1 {
			f.T.Errorf("the Job has not run exactly once on %s:\n%s", h.Name, out)
		}
	}

	f.Run(reader, "", "delete", "job/greeting")
}
