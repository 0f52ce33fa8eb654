package pod

import (
	"net"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/manifest"
)

// Services is an optional interface of Objects. Without it, containers get only the variables of the API.
type Services interface {
	// LinkedServices returns the Services of a namespace, sorted by name. They must not be modified.
	LinkedServices(namespace string) []*corev1.Service
}

// APIServiceName is the name of the API's Service, which is in the namespace default.
const APIServiceName = "kubernetes"

// APIService returns the Service of the API at an address.
func APIService(address string) *corev1.Service {
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: APIServiceName},
		Spec:       corev1.ServiceSpec{ClusterIP: address, Ports: []corev1.ServicePort{{Name: "https", Port: APIPort, Protocol: corev1.ProtocolTCP}}},
	}
}

// setServiceVariables sets the variables that a kubelet derives from Services. They are not in the pod's spec, so a new Service changes
// no revision and restarts no container.
func (r resolver) setServiceVariables(env *environment) {
	if r.hidesKubernetes {
		return
	}
	if services, ok := r.objects.(Services); ok && ptr.Deref(r.pod.Spec.EnableServiceLinks, corev1.DefaultEnableServiceLinks) {
		for _, s := range services.LinkedServices(r.pod.Namespace) {
			if s.Name != APIServiceName && manifest.ClusterIPs(s) != nil && len(s.Spec.Ports) > 0 {
				env.setService(s)
			}
		}
	}
	if r.api != nil {
		env.setService(APIService(r.api.Address()))
	}
}

// setService sets the variables of a Service that has an address and a port.
func (e *environment) setService(s *corev1.Service) {
	set := func(suffix, value string) {
		e.set(strings.ToUpper(strings.ReplaceAll(s.Name+"_"+suffix, "-", "_")), value)
	}
	host := s.Spec.ClusterIP
	set("SERVICE_HOST", host)
	set("SERVICE_PORT", strconv.Itoa(int(s.Spec.Ports[0].Port)))
	for i, p := range s.Spec.Ports {
		port, protocol := strconv.Itoa(int(p.Port)), strings.ToLower(string(p.Protocol))
		url, link := protocol+"://"+net.JoinHostPort(host, port), "PORT_"+port+"_"+protocol
		if p.Name != "" {
			set("SERVICE_PORT_"+p.Name, port)
		}
		if i == 0 {
			set("PORT", url)
		}
		set(link, url)
		set(link+"_PROTO", protocol)
		set(link+"_PORT", port)
		set(link+"_ADDR", host)
	}
}
