package shortlist

import "testing"

func TestJoin(t *testing.T) {
	items, hosts := []string{"a", "b", "c"}, Sentence.WithSuffix("hosts")
	for want, got := range map[string]string{
		"":                    Sentence.Join(nil, 2),
		"a, b, c":             hosts.Join(items, 3),
		"a and 2 more hosts":  hosts.Join(items, 1),
		"a, b and 1 more":     Sentence.Join(items, 2),
		"a, b, and 1 more":    Commas.Join(items, 2),
		"a; b; c; and 6 more": Semicolons.JoinFirst(items, 9),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
