package archive

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func ownerOf(fleet, authorities string) Owner {
	var certificates [][]byte
	for name := range strings.FieldsSeq(authorities) {
		certificates = append(certificates, []byte(name))
	}
	return Owner{Fleet: fleet, Authorities: sumsOf(certificates)}
}

func TestWhoFindsAnArchivedState(t *testing.T) {
	for _, c := range []struct {
		name          string
		archived, now Owner
		shares, finds bool
	}{
		{"the same fleet", ownerOf("prod", "a"), ownerOf("prod", "a"), true, true},
		{"a rotation has begun", ownerOf("prod", "a"), ownerOf("prod", "b a"), true, true},
		{"a rotation has ended", ownerOf("prod", "a b"), ownerOf("prod", "b"), true, true},
		{"another fleet of the same name", ownerOf("prod", "a"), ownerOf("prod", "b"), false, false},
		{"another name", ownerOf("prod", "a"), ownerOf("test", "a"), true, false},
		{"standalone again", ownerOf("picket", ""), ownerOf("picket", ""), false, true},
		{"standalone after a fleet", ownerOf("picket", "a"), ownerOf("picket", ""), false, false},
		{"a fleet after standalone", ownerOf("picket", ""), ownerOf("picket", "a"), false, false},
	} {
		path := filepath.Join(t.TempDir(), "state.db")
		archived := c.archived.ArchivePath(path)
		if err := os.WriteFile(archived, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if shares, found := c.now.Shares(c.archived), c.now.FindArchived(path); shares != c.shares || (found == archived) != c.finds {
			t.Errorf("%s: shares an authority: %t; found %q", c.name, shares, found)
		}
	}
}
