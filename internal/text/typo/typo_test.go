package typo

import (
	"strings"
	"testing"
)

func TestNearest(t *testing.T) {
	candidates := []string{"name", "labels", "taints", "listen"}
	for word, want := range map[string]string{
		"lables": "labels", "Labels": "labels", "taint": "taints", "nam": "name", "x": "", "nmea": "name", "colour": "", "": "", "listn": "listen",
		strings.Repeat("labels", 100): "",
	} {
		got, ok := Nearest(word, candidates, 2)
		if ok != (want != "") || ok && got != want {
			t.Errorf("%q is taken for %q, want %q", word, got, want)
		}
	}
}

func TestSwappedLettersAreOneError(t *testing.T) {
	for word, want := range map[string]bool{"DeamonSet": true, "daemonsets": true, "DeamonSte": false, "DemonSets": false} {
		if _, ok := Nearest(word, []string{"DaemonSet"}, 1); ok != want {
			t.Errorf("%q matches: %t, want %t", word, ok, want)
		}
	}
}
