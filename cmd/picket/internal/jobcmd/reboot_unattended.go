package jobcmd

import (
	"context"
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/window"
)

// unattendedJob is the name of the Job of --unattended. It has no TTL: a failure must stop all later runs until someone has seen it.
const unattendedJob = "reboot-unattended"

// unattendedLead is how long before its window the Job is created. A Job that waits for days would block other reboots, and fail if a host
// is removed meanwhile. The timer runs at least once in this time.
const unattendedLead = 2 * time.Hour

// previousJob returns the timer's own Job if it has failed, even if a later reboot has succeeded. Otherwise it is latestJob.
func (c *rebootCommand) previousJob(ctx context.Context) (*batchv1.Job, error) {
	switch own, err := c.client.BatchV1().Jobs(c.namespace).Get(ctx, unattendedJob, metav1.GetOptions{}); {
	case apierrors.IsNotFound(err):
	case err != nil:
		return nil, err
	default:
		if state, _ := job.StateOf(own); state == reasons.Failed {
			return own, nil
		}
	}
	return c.latestJob(ctx)
}

// runUnattended creates a Job only if a host may need a reboot, the window is near, and the previous reboot has succeeded.
func (c *rebootCommand) runUnattended(ctx context.Context) error {
	switch last, err := c.previousJob(ctx); {
	case err != nil:
		return err
	case last == nil:
	default:
		switch state, why := job.StateOf(last); state {
		case reasons.Failed:
			return fmt.Errorf("nothing was rebooted, because job/%s has failed: %s. Find the cause, and then run: picket delete %s", last.Name, why.Message, jobTarget(last))
		case reasons.Complete:
		default:
			_, err := fmt.Fprintf(c.text, "job/%s has not finished, so no second reboot was started.\n", last.Name)
			return err
		}
	}
	j := c.newJob()
	if w := window.Of(j.Annotations).At(time.Now()); w.Closed && time.Until(w.Opens) > unattendedLead {
		_, err := fmt.Fprintf(c.text, "No reboot is planned more than %.0f hours ahead, and %s.\n", unattendedLead.Hours(), w.Message)
		return err
	}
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
