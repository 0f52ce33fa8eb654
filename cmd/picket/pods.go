package main

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// podReadTimeout limits each request to a pod's own host, which may be the reason for the problem.
const podReadTimeout = 2 * time.Second

// podReader implements report.Pods.
type podReader struct{ client kubernetes.Interface }

func (r podReader) Pod(namespace, name string) (*corev1.Pod, error) {
	ctx, cancel := context.WithTimeout(context.Background(), podReadTimeout)
	defer cancel()
	return r.client.CoreV1().Pods(namespace).Get(ctx, name, metav1.GetOptions{})
}

func (r podReader) Log(pod *corev1.Pod, options corev1.PodLogOptions) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), podReadTimeout)
	defer cancel()
	result := r.client.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, &options).Do(ctx)
	if err := result.Error(); err != nil {
		return nil, err
	}
	return result.Raw()
}
