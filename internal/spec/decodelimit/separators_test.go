package decodelimit

import (
	"errors"
	"strings"
	"testing"
)

func TestOnlyAClientIgnoresSeparatorsInStrings(t *testing.T) {
	limits := Limits{Bytes: 1 << 20, Values: 50, Items: 50}
	commas, list := strings.Repeat("x,[y],", 100), "["+strings.Repeat("1,", 200)+"]"
	for name, text := range map[string]string{
		"plain":            "a: " + commas + "\n",
		"apostrophe":       "a: it's " + commas + "\n",
		"argument":         "a:\n- --names=" + commas + "\n",
		"single quotes":    "a: 'it''s\n  " + commas + "'\n",
		"double quotes":    `a: "\"` + commas + `\\"` + "\n",
		"after brackets":   "b: {c: [d]}\na: " + commas + "\n",
		"inside brackets":  `a: {b: "` + commas + `"}` + "\n",
		"comment":          "a: b\n# it's " + commas + "\n",
		"block":            "a: |-\n\n  {\"it's\": " + list + "\n\n    " + list + "\n",
		"block with CRLF":  "a:\r\n- >\r\n  " + list + "\r\n\r\n  " + list + "\r\n",
		"anchor and block": "a: &a !!str |\n  " + list + "\n",
		"empty block":      "c: '" + commas + "'\na: |\n",
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := limits.MeasureYAML([]byte(text)); err != nil {
				t.Errorf("a client refuses a few strings: %v", err)
			}
			if err := limits.YAML([]byte(text)); err == nil {
				t.Error("picketd parses the document, although it cannot be sure that the separators are in strings")
			}
			// The parser would report the unknown anchor.
			for _, rest := range []string{"z: " + list, "z: &z " + list, "z:\n" + strings.Repeat("- y\n", 200)} {
				if _, err := limits.MeasureYAML([]byte(text + rest + "\nend: *unknown\n")); !errors.Is(err, ErrTooManyValues) {
					t.Errorf("a client parses the values after the strings: %v", err)
				}
			}
		})
	}
}

func TestAClientMeasuresADocumentThatIsCutOff(t *testing.T) {
	const text = "a: &a !!str 'b'\nc: \"d\\\"\"\n# e\nf: |\n  g\nh: [i, {j: k}]\nl:\n- m\n"
	for end := range len(text) {
		if _, err := Object.MeasureYAML([]byte(text[:end])); err != nil {
			t.Errorf("%q: %v", text[:end], err)
		}
	}
}
