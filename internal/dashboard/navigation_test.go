//go:build realhost

package dashboard_test

import (
	"testing"
)

func TestBackClosesADialog(t *testing.T) {
	s := simulateShop(t)
	b := open(t, s.Config(t, "bob", "picket:operators"))
	b.look("#/host/host-0002")
	b.press("Cordon")
	b.reads("picket cordon host-0002")

	b.script("history.back()")
	b.until(`document.querySelector(".matrix") && !document.getElementById("question").open`)
}

func TestAnAddressWithAnInvalidEscape(t *testing.T) {
	s := simulateShop(t)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.look("#/host/50%")
	b.reads(`invalid name "50%"`)
}

func TestFilterWithAlternatives(t *testing.T) {
	s := simulate(t, 3, 3, []string{"dns", "logs", "web"})
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	for _, tt := range []struct{ filter, sets, hosts string }{
		{"host-0001 host-0002", "dns|logs|web", "host-0001|host-0002"},
		{"web,dns host-0003", "dns|web", "host-0003"},
		{"zone=a zone=c", "dns|logs|web", "host-0001|host-0003"},
		{"zone!=a zone!=c", "dns|logs|web", "host-0002"},
		{"zone=a host-0001 host-0002", "dns|logs|web", "host-0001"},
		{"web nothing", "", ""},
	} {
		b.look("#/?q=" + tt.filter)
		b.hasText(".matrix thead a", tt.sets)
		b.hasText(`.matrix th[scope="row"]`, tt.hosts)
	}
}
