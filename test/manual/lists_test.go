package manual

import (
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// Markdown takes only the first number of a list from the source, so readers would see other numbers than those that pages cite.
func TestNumberedListsCountUp(t *testing.T) {
	item := regexp.MustCompile(`^(\d+)\. `)
	for name, p := range readPages(t) {
		previous := 0 // 0 outside a list
		for line := range strings.Lines(fencedBlock.ReplaceAllString(p.text, "")) {
			match := item.FindStringSubmatch(line)
			if match == nil {
				if line[0] != ' ' && line[0] != '\n' {
					previous = 0
				}
				continue
			}
			number, _ := strconv.Atoi(match[1]) // it has only digits
			if previous > 0 && number != previous+1 {
				t.Errorf("%s: item %d follows item %d", name, number, previous)
			}
			previous = number
		}
	}
}
