package jobcmd

import (
	"context"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/job"
)

// unattendedJob is the name of the Job of --unattended. It has no TTL: a failure must stop all later runs until someone has seen it.
const unattendedJob = "reboot-unattended"

// runUnattended creates a Job only if a host may need a reboot, and the previous reboot has succeeded.
func (c *rebootCommand) runUnattended(ctx context.Context) error {
	switch last, err := c.latestJob(ctx); {
	case err != nil:
		return err
	case last == nil:
	default:
		switch state, why := job.StateOf(last); state {
		case job.JobFailed:
			return fmt.Errorf("nothing was rebooted, because job/%s has failed: %s. Find the cause, and then run: picket delete %s", last.Name, why.Message, jobTarget(last))
		case job.JobComplete:
		default:
			_, err := fmt.Fprintf(c.text, "job/%s has not finished, so no second reboot was started.\n", last.Name)
			return err
		}
	}
	j := c.newJob()
	plan, err := c.makePlan(ctx, j)
	if err != nil {
		return err
	}
	if len(plan.rebooting()) == 0 {
		_, err := fmt.Fprintln(c.text, "No host requires a reboot now.")
		return err
	}
	if !c.dryRun && plan.obstacle() == nil {
		if err := c.client.BatchV1().Jobs(c.namespace).Delete(ctx, unattendedJob, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
			return err
		}
	}
	j.Name, j.GenerateName, j.Spec.TTLSecondsAfterFinished = unattendedJob, "", nil
	c.yes, c.wait = true, false
	return c.start(ctx, j, plan)
}
