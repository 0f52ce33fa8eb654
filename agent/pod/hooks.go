package pod

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/sys/chans"
	"github.com/picketd/picket/runtime"
)

// runHook runs a postStart or preStop hook of a container, as the kubelet does (pkg/kubelet/lifecycle). A command must exit with 0;
// an HTTP server must respond, with any status. ctx limits its time. ip is the pod's. The error is the text of an event.
func (x *executor) runHook(ctx context.Context, handler corev1.LifecycleHandler, id string, container *corev1.Container, ip string) error {
	var what string
	var err error
	switch {
	case handler.Exec != nil:
		what = fmt.Sprintf("Exec lifecycle hook ([%s])", programOf(handler.Exec.Command))
		err = x.runExecHook(ctx, id, handler.Exec.Command)
	case handler.HTTPGet != nil:
		path, _, _ := strings.Cut(handler.HTTPGet.Path, "?") // the query can have a token
		what = fmt.Sprintf("HTTP lifecycle hook (%s)", path)
		err = x.runHTTPHook(ctx, handler.HTTPGet, container, x.cfg.reachableAt(ip))
	case handler.Sleep != nil:
		what = fmt.Sprintf("Sleep lifecycle hook (%d)", handler.Sleep.Seconds)
		if !chans.Sleep(ctx, time.Duration(handler.Sleep.Seconds)*time.Second) {
			err = errors.New("container terminated before sleep hook finished")
		}
	default:
		what, err = "Lifecycle hook", errors.New("invalid handler: only exec, httpGet and sleep are supported") // tcpSocket never worked
	}
	if err != nil {
		return fmt.Errorf("%s for container %q failed: %w", what, container.Name, err)
	}
	return nil
}

// programOf returns the first word of a command, for a message. The arguments can have a password, and a message can reach /metrics and
// a support bundle.
func programOf(command []string) string {
	program, _, _ := strings.Cut(strings.Join(command, " "), " ")
	return program
}

func (x *executor) runExecHook(ctx context.Context, id string, command []string) error {
	var output limitedOutput
	code, err := x.cfg.Runtime.Exec(ctx, id, runtime.ExecConfig{Command: command, Stdout: &output, Stderr: &output})
	if err == nil && code != 0 {
		err = fmt.Errorf("command '%s' exited with %d: %s", programOf(command), code, output.String())
	}
	return err
}

// runHTTPHook makes a GET request. If a server responds to HTTPS with plain HTTP, the request is repeated without TLS, because hooks of
// old Kubernetes releases ignored the scheme.
func (x *executor) runHTTPHook(ctx context.Context, get *corev1.HTTPGetAction, c *corev1.Container, ip string) error {
	request, err := httpRequest(ctx, get, c, ip, hookAgent)
	if err != nil {
		return err
	}
	if err = sendRequest(request); !errors.Is(err, http.ErrSchemeMismatch) {
		return err
	}
	request = request.Clone(ctx)
	request.URL.Scheme = "http"
	request.Header.Del("Authorization") // it must only be sent encrypted
	if sendRequest(request) != nil {
		return err
	}
	x.log.Warn("request to HTTPS lifecycle hook got HTTP response, retry with HTTP succeeded", "container", c.Name, "host", request.URL.Host)
	return nil
}

// sendRequest sends a request and discards the response.
func sendRequest(request *http.Request) error {
	client := http.Client{Transport: transport, CheckRedirect: sameHostRedirects}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, _ = io.CopyN(io.Discard, response.Body, maxOutput)
	return nil
}
