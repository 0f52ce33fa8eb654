package metrics

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/model/others"
	"github.com/picketd/picket/internal/spec/podspec"
)

// The annotations with which a pod asks to be scraped. They also work as labels, which is how a container of Docker asks.
const (
	annotationScrape = "prometheus.io/scrape"
	annotationPort   = "prometheus.io/port"
	annotationPath   = "prometheus.io/path"
	annotationScheme = "prometheus.io/scheme"
)

// endpoint is where a Prometheus on another machine reaches the metrics of a pod.
type endpoint struct {
	ip     string
	port   int32
	labels map[string]string // scheme, path and query; without an annotation, those of the scrape job apply
}

// parameterLabel begins the label of a parameter in a target's URL.
const parameterLabel = "__param_"

// needsLogin reports whether the endpoint's URL has a parameter that can be a token.
func (e endpoint) needsLogin() bool {
	for name := range e.labels {
		if strings.HasPrefix(name, parameterLabel) && name != parameterLabel+publicParameter {
			return true
		}
	}
	return false
}

// endpointOf returns the endpoint of an annotated pod on the host with the address hostIP. Its errors include the fix.
func endpointOf(pod others.Summary, hostIP string) (e endpoint, err error) {
	if value := pod.Value(annotationScrape); value != "true" {
		return e, fmt.Errorf("%s is %q: set it to \"true\" or \"false\"", annotationScrape, value)
	}
	e.labels, err = urlLabels(pod)
	if err != nil {
		return e, err
	}
	port, err := metricsPort(pod.Value(annotationPort), pod.Spec)
	if err != nil {
		return e, err
	}
	e.ip, e.port = hostIP, port.HostPort
	if pod.Spec.HostNetwork {
		e.port = port.ContainerPort
	}
	switch ip := net.ParseIP(port.HostIP); {
	case e.port == 0:
		return e, fmt.Errorf("port %d is reachable only on the pod's own host: give it a hostPort, or set hostNetwork", port.ContainerPort)
	case ip.IsLoopback():
		return e, fmt.Errorf("port %d has the hostIP %s, which is reachable only on the pod's own host: remove hostIP", port.ContainerPort, ip)
	case ip != nil && !ip.IsUnspecified():
		e.ip = port.HostIP
	case hostIP == "":
		return e, errors.New("the host has not reported an address: see picket status")
	}
	return e, nil
}

// urlLabels returns the labels from which Prometheus builds the URL of a target.
func urlLabels(pod others.Summary) (map[string]string, error) {
	labels := map[string]string{}
	if scheme := strings.ToLower(pod.Value(annotationScheme)); scheme == "http" || scheme == "https" {
		labels["__scheme__"] = scheme
	} else if scheme != "" {
		return nil, fmt.Errorf("%s is %q: set it to http or https", annotationScheme, pod.Value(annotationScheme))
	}
	path, query, _ := strings.Cut(pod.Value(annotationPath), "?")
	if path != "" {
		labels["__metrics_path__"] = "/" + strings.TrimPrefix(path, "/")
	}
	parameters, err := url.ParseQuery(query)
	if err != nil {
		return nil, fmt.Errorf("%s has an invalid query: write it as /path?name=value", annotationPath)
	}
	for name := range parameters {
		if notInLabel.MatchString(name) { // one invalid label makes Prometheus refuse the whole list
			return nil, fmt.Errorf("%s has a parameter that is not a valid label name: set it in params of the scrape job", annotationPath)
		}
		labels[parameterLabel+name] = parameters.Get(name)
	}
	return labels, nil
}

// metricsPort returns the TCP port with the wanted number or name. If none is wanted, it returns the pod's only port, or its only port with
// "metrics" in the name.
func metricsPort(wanted string, spec *corev1.PodSpec) (corev1.ContainerPort, error) {
	ports := tcpPorts(spec)
	number, err := strconv.ParseUint(wanted, 10, 16)
	isNumber := err == nil && number > 0
	if wanted != "" || len(ports) > 1 {
		ports = slices.DeleteFunc(ports, func(p corev1.ContainerPort) bool {
			if wanted == "" {
				return !strings.Contains(p.Name, "metrics")
			}
			return p.Name != wanted && p.ContainerPort != int32(number)
		})
	}
	switch {
	case wanted == "" && len(ports) != 1:
		return corev1.ContainerPort{}, fmt.Errorf("the port of the metrics is unknown: set %s", annotationPort)
	case len(ports) > 0:
		return slices.MaxFunc(ports, func(a, b corev1.ContainerPort) int { return cmp.Compare(a.HostPort, b.HostPort) }), nil
	case isNumber:
		return corev1.ContainerPort{ContainerPort: int32(number)}, nil
	}
	return corev1.ContainerPort{}, fmt.Errorf("%s is %q: set it to the number or name of a container's TCP port", annotationPort, wanted)
}

// tcpPorts returns the declared TCP ports of a pod's containers and sidecars.
func tcpPorts(spec *corev1.PodSpec) (ports []corev1.ContainerPort) {
	for i := range spec.Containers {
		ports = append(ports, spec.Containers[i].Ports...)
	}
	for i := range spec.InitContainers {
		if c := &spec.InitContainers[i]; podspec.IsSidecar(c) {
			ports = append(ports, c.Ports...)
		}
	}
	return slices.DeleteFunc(ports, func(p corev1.ContainerPort) bool { return cmp.Or(p.Protocol, corev1.ProtocolTCP) != corev1.ProtocolTCP })
}
