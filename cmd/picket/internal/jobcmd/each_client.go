package jobcmd

import (
	"context"
	"io"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
)

// jobClient implements eachJob. Its requests never concern a later Job of the same name.
type jobClient struct {
	client kubernetes.Interface
	job    *batchv1.Job
}

func (c jobClient) report(ctx context.Context) (*job.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, eachRequestTimeout)
	defer cancel()
	r, err := cli.FetchJobReport(ctx, c.client, types.NamespacedName{Namespace: c.job.Namespace, Name: c.job.Name})
	if apierrors.IsNotFound(err) || (err == nil && r.UID != c.job.UID) {
		return nil, errJobDeleted
	}
	return r, err
}

func (c jobClient) log(ctx context.Context, pod string, limit int64) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, eachRequestTimeout)
	defer cancel()
	body, err := c.client.CoreV1().Pods(c.job.Namespace).GetLogs(pod, &corev1.PodLogOptions{LimitBytes: &limit}).Stream(ctx)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(io.LimitReader(body, limit))
}

func (c jobClient) waitingReason(ctx context.Context, pod string) string {
	ctx, cancel := context.WithTimeout(ctx, eachRequestTimeout)
	defer cancel()
	p, err := c.client.CoreV1().Pods(c.job.Namespace).Get(ctx, pod, metav1.GetOptions{})
	if err != nil {
		return ""
	}
	return daemonset.WaitingReason(p)
}

// delete deletes the Job, which stops its pods.
func (c jobClient) delete(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, eachRequestTimeout)
	defer cancel()
	err := c.client.BatchV1().Jobs(c.job.Namespace).Delete(ctx, c.job.Name, metav1.DeleteOptions{
		Preconditions: metav1.NewUIDPreconditions(string(c.job.UID)), PropagationPolicy: new(metav1.DeletePropagationBackground),
	})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) { // it is already gone
		return nil
	}
	return err
}
