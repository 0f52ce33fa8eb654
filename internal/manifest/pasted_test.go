package manifest

import (
	"fmt"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/validation/field"
)

func TestPastedCharactersAreNamed(t *testing.T) {
	for _, tt := range []struct{ key, value, want string }{
		{"window", "Mon–Thu 09:00-16:00 UTC", `Character 4 is U+2013 '–': replace this dash with "-"`},
		{"window", "Mon 09:00−16:00 UTC", "U+2212"},
		{"window", "Mon\u00a009:00-16:00 UTC", "Character 4 is U+00A0: replace it with a plain space"},
		{"window", "Mon 09:00-16:00 UTC\u200b", "U+200B: remove this invisible character"},
		{"window", "Mon 09：00-16:00 UTC", "U+FF1A"},
		{"waves", "zone=eu‑west", "U+2011"},
		{"wave-soak", "10m，1h", "U+FF0C"},
		{"wave-check", "up{node=“$(NODE)”}", "U+201C '“': replace it with a straight quote"},
		{"wave-check", `up{node="$(NODE)",site="Zürich"}`, "[]"},
	} {
		errs := validateWaveAnnotations(map[string]string{"picket.io/" + tt.key: tt.value}, field.NewPath("annotations"))
		if got := fmt.Sprint(errs); !strings.Contains(got, tt.want) {
			t.Errorf("%s %q: got %s, want %s", tt.key, tt.value, got, tt.want)
		}
	}
}
