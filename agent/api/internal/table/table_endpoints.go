package table

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/internal/manifest"
)

// Endpoints prints Endpoints.
var Endpoints = Printer{
	Columns: []metav1.TableColumnDefinition{nameColumn, stringColumn("Endpoints", "Addresses and ports of the ready pods."), ageColumn},
	Cells: func(obj manifest.Object, now time.Time) []any {
		e := obj.(*corev1.Endpoints)
		var ready []string
		for _, subset := range e.Subsets {
			for _, address := range subset.Addresses {
				if len(subset.Ports) == 0 {
					ready = append(ready, address.IP)
				}
				for _, port := range subset.Ports {
					ready = append(ready, net.JoinHostPort(address.IP, strconv.Itoa(int(port.Port))))
				}
			}
		}
		return []any{e.Name, shortList(ready, "<none>"), age(e.CreationTimestamp, now)}
	},
}

// EndpointSlices prints EndpointSlices.
var EndpointSlices = Printer{
	Columns: []metav1.TableColumnDefinition{
		nameColumn, stringColumn("AddressType", "IP family of the addresses."), stringColumn("Ports", "Ports of the pods."),
		stringColumn("Endpoints", "Addresses of the pods, ready or not."), ageColumn,
	},
	Cells: func(obj manifest.Object, now time.Time) []any {
		s := obj.(*discoveryv1.EndpointSlice)
		var ports, addresses []string
		for _, port := range s.Ports {
			ports = append(ports, strconv.Itoa(int(ptr.Deref(port.Port, 0))))
		}
		for _, e := range s.Endpoints {
			addresses = append(addresses, e.Addresses...)
		}
		return []any{s.Name, string(s.AddressType), shortList(ports, "<unset>"), shortList(addresses, "<unset>"), age(s.CreationTimestamp, now)}
	},
}

// shortList joins the first items, and counts the others.
func shortList(items []string, empty string) string {
	const shown = 3
	switch {
	case len(items) == 0:
		return empty
	case len(items) > shown:
		return fmt.Sprintf("%s + %d more...", strings.Join(items[:shown], ","), len(items)-shown)
	}
	return strings.Join(items, ",")
}
