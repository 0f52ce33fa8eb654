package daemonset

import (
	"encoding/hex"
	"testing"
)

func viewOfThree() Common {
	return Common{
		Generation: 7, Hash: [32]byte{1, 2, 3}, Configs: []byte("configs"), Changes: 2,
		Exclusions: map[string]Exclusion{"c": {Entry: 3}, "b": {Entry: 9, Lifted: true}},
		Roster:     map[string]Entry{"a": {Number: 1}, "b": {Number: 2}, "c": {Number: 3}, "d": {Number: 4, Out: true}},
	}
}

// A host with another digest of the same view acknowledges nothing that the others know. Release 1.4.0 has computed these digests.
func TestDigestIsThatOfTheLastRelease(t *testing.T) {
	firstWave := Stage{Waves: 3, Number: 1, Stored: "x"}
	for _, c := range []struct {
		level uint
		stage Stage
		want  string
	}{
		{11, Stage{}, "3b754a33fb3c24e609073cb4"},
		{11, firstWave, "3b754a337b14a84fc94a9825"},
		{12, Stage{}, "3b754a33f69f0784049a7d75"},
		{12, firstWave, "3b754a3393852027b8b6b3e2"},
	} {
		view := viewOfThree()
		view.Level = c.level
		view.Stage = c.stage

		digest := view.Digest()
		if got := hex.EncodeToString(digest[:]); got != c.want {
			t.Errorf("at level %d and with the stage %+v, the digest is %s, want %s", c.level, c.stage, got, c.want)
		}
	}
}
