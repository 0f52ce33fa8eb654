package reference

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

const reasonsIntroduction = "# Conditions and event reasons\n" +
	"\n" +
	"This page gives the cause and the fix for every condition, taint, Warning event and container state that picket reports. Search it for the\n" +
	"word that you see in one of these commands:\n" +
	"\n" +
	"```sh\n" +
	"picket status -o yaml                # the field \"reason\" of each problem\n" +
	"picket why ds/NAME -o yaml           # the state and the reason of each host\n" +
	"picket events -A --types Warning     # events are kept for one hour\n" +
	"picket describe node HOST            # conditions and taints\n" +
	"picket describe pod POD              # container states and events\n" +
	"```\n" +
	"\n" +
	"Read the reason's message first. It shows the affected hosts, files or objects, and often the command that fixes the problem. This page\n" +
	"does not repeat these details. The text in italics shows where a reason appears. Reasons that share a fix are listed in one entry.\n" +
	"\n" +
	"The [glossary](../concepts/architecture.md#glossary) explains terms such as door and wave. For conditions and events that a daemon reports\n" +
	"through the [pod API](../kubernetes.md#use-the-pod-api), see the documentation of that daemon.\n" +
	"\n"

func TestReferenceOfReasons(t *testing.T) {
	sections := readSections(t)
	sharing := entriesBySharedFix(sections)

	page := reasonsIntroduction
	for _, section := range sections {
		page += fmt.Sprintf("- [%s](#%s)\n", section.heading, anchorOf(section.heading))
	}
	for _, section := range sections {
		page += section.markdown(sharing)
	}

	Check(t, "reasons.md", page)
}

// entriesBySharedFix returns the entries that share a fix, by the name of the entry that has the fix.
func entriesBySharedFix(sections []reasonSection) map[string][]reasonEntry {
	sharing := map[string][]reasonEntry{}
	for _, section := range sections {
		for _, entry := range section.entries {
			if owner := entry.fields[sharedFixLabel]; owner != "" {
				sharing[owner] = append(sharing[owner], entry)
			}
		}
	}
	return sharing
}

func (s reasonSection) markdown(sharing map[string][]reasonEntry) string {
	text := "\n## " + s.heading + "\n"
	if s.introduction != "" {
		text += "\n" + s.introduction + "\n"
	}

	if s.isTable() {
		return text + "\n" + s.table()
	}

	for _, entry := range s.entries {
		if entry.fields[sharedFixLabel] == "" {
			text += entry.markdown(sharing[entry.name()])
		}
	}
	return text
}

func (s reasonSection) table() string {
	text := Table(s.columns...)
	for _, entry := range s.entries {
		cells := []string{Code(entry.names...)}
		for _, label := range s.labels() {
			cells = append(cells, entry.fields[label])
		}
		text += Row(cells...)
	}
	return text
}

// markdown returns an entry with a heading. It lists the entries that share its fix.
func (e reasonEntry) markdown(sharing []reasonEntry) string {
	text := "\n### " + e.name() + "\n"
	text += "\n*" + e.places() + "*\n"
	text += "\n" + e.fields[causeLabel] + "\n"

	if len(sharing) > 0 {
		text += "\n"
	}
	for _, other := range sharing {
		text += other.listItem()
	}

	return text + "\n**Fix:** " + e.fields[fixLabel] + "\n"
}

func (e reasonEntry) listItem() string {
	cause := strings.ReplaceAll(e.fields[causeLabel], "\n", "\n  ")
	return fmt.Sprintf("- <a id=%q></a>%s (*%s*):\n  %s\n", anchorOf(e.name()), Code(e.name()), e.places(), cause)
}

// places returns where the reason appears, on one line.
func (e reasonEntry) places() string {
	return strings.ReplaceAll(e.fields[placesLabel], "\n", " ")
}

var notInAnchor = regexp.MustCompile(`[^a-z0-9 -]`)

// anchorOf returns the anchor that GitHub gives a heading.
func anchorOf(heading string) string {
	words := notInAnchor.ReplaceAllString(strings.ToLower(heading), "")
	return strings.ReplaceAll(words, " ", "-")
}
