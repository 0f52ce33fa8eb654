package main

import (
	"context"
	"fmt"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/job"
)

// withEachReports serves the reports of Jobs that have finished at once. The result depends on the command.
func withEachReports(o *api.Options) {
	o.Describe = func() fleetinfo.Info { return fleetinfo.Info{Host: o.NodeName} }
	o.JobReport = func(_ context.Context, name types.NamespacedName) (*job.Report, error) {
		object, _ := o.Cache.Get(batchv1.Resource("jobs"), name.Namespace, name.Name)
		j := object.(*batchv1.Job)
		r := &job.Report{ObjectMeta: j.ObjectMeta, Hosts: []job.Host{{Node: "host-01", State: job.Succeeded, ExitCode: new(int32(0)), Pod: "web-x2z4k"}}}
		switch spec := j.Spec.Template.Spec; spec.Containers[0].Command[0] {
		case "fail":
			r.Hosts = append(r.Hosts,
				job.Host{Node: "host-02", State: job.Failed, ExitCode: new(int32(42)), Message: "exit code 42", Pod: "web-on-02"},
				job.Host{Node: "host-03", State: job.Missed, Message: "the host is \x1bunreachable"})
		case "spec":
			r.Hosts[0].Message = fmt.Sprintf("%s parallel %d deadline %d %s %v %v", j.Name, *j.Spec.Parallelism, *j.Spec.ActiveDeadlineSeconds,
				spec.Containers[0].Image, spec.Containers[0].Command, spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms)
		}
		return r, nil
	}
}
