package main

import (
	"context"
	"io"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/picketd/picket/internal/job"
)

// jobClient implements eachJob. Its requests never concern a later Job of the same name.
type jobClient struct {
	client kubernetes.Interface
	job    *batchv1.Job
}

func (c jobClient) report(ctx context.Context) (*job.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, eachRequestTimeout)
	defer cancel()
	response := c.client.CoreV1().RESTClient().Get().AbsPath("/apis/picket.io/v1/namespaces", c.job.Namespace, "jobs", c.job.Name, "why").
		SetHeader("Accept", "application/json").Do(ctx)
	if apierrors.IsNotFound(response.Error()) {
		return nil, errJobDeleted
	}
	r := &job.Report{}
	if err := decodeResponse(response, r); err != nil {
		return nil, err
	}
	if r.UID != c.job.UID {
		return nil, errJobDeleted
	}
	return r, nil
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
