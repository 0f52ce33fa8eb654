package dashboard

import (
	"context"
	"io"
	"net/url"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// podReadTimeout limits each request to a pod's own host, which may be the reason for the problem.
const podReadTimeout = 2 * time.Second

// podReader implements report.Pods.
type podReader struct{ api API }

func (r podReader) Pod(namespace, name string) (*corev1.Pod, error) {
	ctx, cancel := context.WithTimeout(context.Background(), podReadTimeout)
	defer cancel()
	pod := &corev1.Pod{}
	return pod, r.api.get(ctx, podPath(namespace, name), nil, pod)
}

func (r podReader) Log(pod *corev1.Pod, options corev1.PodLogOptions) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), podReadTimeout)
	defer cancel()
	query := url.Values{
		"container": {options.Container}, "previous": {strconv.FormatBool(options.Previous)},
		"tailLines": {strconv.FormatInt(*options.TailLines, 10)}, "limitBytes": {strconv.FormatInt(*options.LimitBytes, 10)},
	}
	response, err := r.api.do(ctx, request{path: podPath(pod.Namespace, pod.Name) + "/log", query: query, accept: "*/*"})
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	return io.ReadAll(io.LimitReader(response.Body, *options.LimitBytes))
}
