package table

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/internal/manifest"
)

// Services prints Services.
var Services = Printer{
	Columns: []metav1.TableColumnDefinition{
		nameColumn, stringColumn("Type", "How the Service is exposed."), stringColumn("Cluster-IP", "The address within the fleet."),
		stringColumn("External-IP", "The external addresses, or the external name."), stringColumn("Port(s)", "The ports and node ports."),
		ageColumn, wide(stringColumn("Selector", "The labels of the Service's pods.")),
	},
	Cells: func(obj manifest.Object, now time.Time) []any {
		s := obj.(*corev1.Service)
		external := strings.Join(s.Spec.ExternalIPs, ",")
		if s.Spec.Type == corev1.ServiceTypeExternalName {
			external = s.Spec.ExternalName
		}
		var ports []string
		for _, p := range s.Spec.Ports {
			number := fmt.Sprint(p.Port)
			if p.NodePort != 0 {
				number += fmt.Sprint(":", p.NodePort)
			}
			ports = append(ports, number+"/"+string(p.Protocol))
		}
		return []any{
			s.Name, string(s.Spec.Type), orNone(s.Spec.ClusterIP), orNone(external), orNone(strings.Join(ports, ",")),
			age(s.CreationTimestamp, now), labels.FormatLabels(s.Spec.Selector),
		}
	},
}

// ServiceCIDRs prints ServiceCIDRs.
var ServiceCIDRs = Printer{
	Columns: []metav1.TableColumnDefinition{nameColumn, stringColumn("CIDRs", "The subnets for the addresses of Services."), ageColumn},
	Cells: func(obj manifest.Object, now time.Time) []any {
		c := obj.(*networkingv1.ServiceCIDR)
		return []any{c.Name, strings.Join(c.Spec.CIDRs, ","), age(c.CreationTimestamp, now)}
	},
}
