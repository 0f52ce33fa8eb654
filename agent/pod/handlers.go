package pod

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/picketd/picket/runtime"
)

// The probe handlers behave like the kubelet's (pkg/probe) and return the same messages.

const (
	probeAgent = "kube-probe/picket"
	hookAgent  = "kube-lifecycle/picket"
)

// dialer opens single-use connections. Unlike the kubelet it does not set SO_LINGER, which does not reduce the number of sockets in
// TIME-WAIT and makes close wait for the peer.
var dialer = &net.Dialer{KeepAlive: -1}

// transport reuses no connection, uses no proxy and accepts every certificate.
var transport = &http.Transport{
	DialContext: dialer.DialContext, DisableKeepAlives: true, DisableCompression: true, ForceAttemptHTTP2: true,
	TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
}

// transportH2 speaks HTTP/2 without TLS, and nothing else.
var transportH2 = &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true, DisableCompression: true, Protocols: unencryptedHTTP2()}

func unencryptedHTTP2() *http.Protocols {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true)
	return p
}

// execStartTimeout is the time that the runtime has to start a probe's command, in addition to the probe's timeout.
const execStartTimeout = 10 * time.Second

// checkExec runs a command in the container. A command that runs longer than timeout is killed, and the check fails. As with containerd's
// CRI, the time that the runtime takes to start the command does not count.
func checkExec(ctx context.Context, r Runtime, id string, command []string, timeout time.Duration) (checkResult, error) {
	within, cancel := context.WithTimeout(ctx, timeout+execStartTimeout)
	defer cancel()
	var output limitedOutput
	code, err := r.Exec(within, id, runtime.ExecConfig{Command: command, Stdout: &output, Stderr: &output, Timeout: timeout})
	switch {
	case err == nil:
		return checkResult{failed: code != 0, output: output.String()}, nil
	case errors.Is(err, runtime.ErrUnavailable), errors.Is(err, runtime.ErrNotFound), within.Err() == nil && !errors.Is(err, context.DeadlineExceeded):
		return checkResult{}, err
	}
	return checkFailure("command timed out: %q timed out after %v", programOf(command), timeout), nil
}

// checkHTTP sends a GET request. Status codes from 200 to 399 pass. A redirect to another host is not followed and passes with a warning.
func checkHTTP(ctx context.Context, get *corev1.HTTPGetAction, c *corev1.Container, ip string, timeout time.Duration) (checkResult, error) {
	request, err := httpRequest(ctx, get, c, ip, probeAgent)
	if err != nil {
		return checkResult{}, err
	}
	client := http.Client{Transport: transport, Timeout: timeout, CheckRedirect: sameHostRedirects}
	if get.Protocol != nil && *get.Protocol == corev1.HTTPProtocolHTTP2 {
		client.Transport = transportH2
	}
	response, err := client.Do(request)
	if err != nil {
		return checkFailure("%v", err), nil
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxOutput))
	switch code := response.StatusCode; {
	case err != nil:
		return checkResult{}, err
	case code < http.StatusOK || code >= http.StatusBadRequest:
		return checkFailure("HTTP probe failed with statuscode: %d", code), nil
	case code >= http.StatusMultipleChoices:
		return checkResult{warned: true, output: "Probe terminated redirects, Response body: " + string(body)}, nil
	}
	return checkResult{}, nil
}

// httpRequest returns the request for the httpGet of a probe or a hook.
func httpRequest(ctx context.Context, get *corev1.HTTPGetAction, c *corev1.Container, ip, agent string) (*http.Request, error) {
	address, err := addressOf(get.Host, ip, get.Port, c)
	if err != nil {
		return nil, err
	}
	target, err := url.Parse(get.Path) // it may have a query
	if err != nil {
		target = &url.URL{Path: get.Path}
	}
	target.Scheme, target.Host = cmp.Or(strings.ToLower(string(get.Scheme)), "http"), address
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return nil, err
	}
	for _, h := range get.HTTPHeaders {
		request.Header.Add(h.Name, h.Value)
	}
	setDefault(request.Header, "User-Agent", agent)
	setDefault(request.Header, "Accept", "*/*")
	request.Host = request.Header.Get("Host")
	return request, nil
}

// setDefault sets a header that is not given. An Accept header that is given empty is not sent.
func setDefault(h http.Header, name, value string) {
	switch {
	case h.Values(name) == nil:
		h.Set(name, value)
	case h.Get(name) == "" && name == "Accept":
		h.Del(name)
	}
}

// sameHostRedirects follows redirects to the same host, ten at most.
func sameHostRedirects(request *http.Request, via []*http.Request) error {
	if request.URL.Hostname() != via[0].URL.Hostname() {
		return http.ErrUseLastResponse
	}
	if len(via) >= 10 {
		return errors.New("stopped after 10 redirects")
	}
	return nil
}

// checkTCP passes if a connection can be opened.
func checkTCP(ctx context.Context, socket *corev1.TCPSocketAction, c *corev1.Container, ip string, timeout time.Duration) (checkResult, error) {
	address, err := addressOf(socket.Host, ip, socket.Port, c)
	if err != nil {
		return checkResult{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return checkFailure("%v", err), nil
	}
	conn.Close()
	return checkResult{}, nil
}

// addressOf returns the address to connect to. host defaults to the pod's IP; port is a number or the name of a container port.
func addressOf(host, ip string, port intstr.IntOrString, c *corev1.Container) (string, error) {
	host = cmp.Or(host, ip)
	if host == "" {
		return "", errNoIP
	}
	number, err := portNumber(port, c)
	if err != nil {
		return "", err
	}
	return net.JoinHostPort(host, strconv.Itoa(number)), nil
}

func portNumber(port intstr.IntOrString, c *corev1.Container) (int, error) {
	number := port.IntValue() // also if it is a number written as a string
	if port.Type == intstr.String {
		for _, p := range c.Ports {
			if p.Name == port.StrVal {
				return int(p.ContainerPort), nil
			}
		}
	}
	if number < 1 || number > 65535 {
		return 0, fmt.Errorf("container %s has no port %q", c.Name, port.String())
	}
	return number, nil
}
