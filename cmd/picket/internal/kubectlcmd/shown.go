package kubectlcmd

import (
	"sync"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// shown remembers what a wait has printed, so that it repeats nothing. It is safe for concurrent use.
type shown struct{ keys sync.Map }

// add records a key, and reports whether this is its first use.
func (s *shown) add(key string) bool {
	_, known := s.keys.LoadOrStore(key, true)
	return !known
}

func (s *shown) has(key string) bool {
	_, known := s.keys.Load(key)
	return known
}

// newCauses records why the matching hosts have no working pod, and returns a line for each cause that is new.
func (s *shown) newCauses(pods report.Pods, why *whyinfo.Why, match func(whyinfo.Host) bool) (lines []string) {
	for _, t := range report.DiagnoseTrouble(pods, why, match) {
		isNewKind := s.add(t.Kind)
		isNewDetail := s.add(t.Kind + t.Detail)
		if isNewKind || isNewDetail {
			lines = append(lines, t.Line)
		}
	}
	return lines
}
