package protect

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// annotated returns the annotations of a DaemonSet after a door has copied the fleet's defaults.
func annotated(fleet, own map[string]string) map[string]string {
	meta := metav1.ObjectMeta{Annotations: own}
	Copy{Values: OfConfigMap(fleet).For(own)}.Store(&meta)
	return meta.Annotations
}

func TestWhichValueApplies(t *testing.T) {
	type values = map[string]string
	for name, tc := range map[string]struct {
		fleet, own values
		waves      string
	}{
		"no protection":                  {nil, nil, ""},
		"own waves without protection":   {nil, values{Waves: "canary"}, "canary"},
		"the fleet is protected":         {values{"protect": "true"}, nil, "1 host; 10%"},
		"a block of YAML":                {values{"protect": "True\n", "waves": "2 hosts\n"}, nil, "2 hosts"},
		"own waves win":                  {values{"protect": "true", "waves": "2 hosts"}, values{Waves: "canary"}, "canary"},
		"an exemption":                   {values{"protect": "true"}, values{Annotation: "false"}, ""},
		"only the DaemonSet":             {nil, values{Annotation: "true"}, "1 host; 10%"},
		"defaults of an unprotected one": {values{"protect": "false", "waves": "2 hosts"}, nil, ""},
		"defaults after --off":           {values{"protect": "false", "waves": "a=b"}, values{Annotation: "true"}, "a=b"},
	} {
		if got := Get(annotated(tc.fleet, tc.own), Waves); got != tc.waves {
			t.Errorf("%s: the waves are %q, want %q", name, got, tc.waves)
		}
	}
}

func TestSettingsShowTheirSource(t *testing.T) {
	got := Describe(Settings(annotated(map[string]string{"protect": "true"}, map[string]string{WaveSoak: "10m"})))
	want := `waves "1 host; 10%" (default), wave-soak "10m", on-failure "Rollback" (default), max-restarts "5" (default), restart-on-config "true" (default)`
	if got != want {
		t.Errorf("got %s", got)
	}
}

// The text is a stored format.
func TestCopyFormat(t *testing.T) {
	const text = "protect=true\nwaves=1 host; zone=a\ncanaries=a,b.example\nadopted-config=7\nlost=deleted"
	want := Copy{Values: Values{Annotation: "true", Waves: "1 host; zone=a"}, Canaries: []string{"a", "b.example"}, Adopted: 7, Lost: LostDeleted}
	if got := CopyOf(map[string]string{AnnotationCopy: text}); !reflect.DeepEqual(got, want) || want.String() != text {
		t.Errorf("read %+v, wrote %q", got, want)
	}
}

func TestParseShare(t *testing.T) {
	for text, want := range map[string]string{
		"1 host": "{1 0}", " 3  Hosts ": "{3 0}", "10%": "{0 10}", "10 %": "{0 10}",
		"1": "{0 0}", "role= host": "{0 0}", "! host": "{0 0}", "host": "{0 0}",
		"0 hosts": "from 1 to 100", "one host": "from 1 to 100", "100%": "from 1% to 99%", "0.5%": "whole percentage",
	} {
		if got := fmt.Sprintln(ParseShare(text)); !strings.Contains(got, want) || strings.HasPrefix(want, "{") != strings.Contains(got, "<nil>") {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestAPercentageOfNumberedHosts(t *testing.T) {
	var tenth, half int
	for i := range 5000 {
		host := fmt.Sprintf("srv-%04d", i)
		inTenth, inHalf := Share{Percent: 10}.Includes(host), Share{Percent: 50}.Includes(host)
		if inTenth && !inHalf {
			t.Fatalf("%s is in 10%%, but not in 50%%", host)
		}
		if inTenth {
			tenth++
		}
		if inHalf {
			half++
		}
	}
	if tenth < 425 || tenth > 575 || half < 2375 || half > 2625 {
		t.Errorf("10%% has %d of 5000 hosts, and 50%% has %d", tenth, half)
	}
}
