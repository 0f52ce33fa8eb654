package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/picketd/picket/agent"
)

// Loggers made before a change of level or format follow it.
func TestLogging(t *testing.T) {
	var out output
	l := newLogging(&out, false)
	node := l.With("node", "host-01").WithGroup("g")
	next := func() string { s := strings.TrimSpace(out.String()); out.buf.Reset(); return s }

	node.Debug("hidden")
	if got := next(); got != "" {
		t.Errorf("info shows debug: %s", got)
	}
	l.configure(agent.LogConfig{Level: "debug", Format: "json"})
	node.Debug("shown", "pod", "p")
	if got := next(); !strings.HasSuffix(got, `"level":"DEBUG","msg":"shown","node":"host-01","g":{"pod":"p"}}`) || !strings.HasPrefix(got, `{"time":`) {
		t.Errorf("json: %s", got)
	}
	l.configure(agent.LogConfig{Level: "error", Format: "text"})
	node.Warn("hidden")
	node.Error("shown", "pod", "p")
	if got := next(); !strings.HasPrefix(got, "time=") || !strings.HasSuffix(got, " level=ERROR msg=shown node=host-01 g.pod=p") {
		t.Errorf("text: %s", got)
	}
}

// The journal has the time already, and takes the priority from the line's beginning; JSON goes to machines, which want both inside.
func TestLoggingInJournal(t *testing.T) {
	var out output
	l := newLogging(&out, true)
	l.WithGroup("g").Info("x", "time", "late")
	if got := out.String(); got != "<6>level=INFO msg=x g.time=late\n" {
		t.Errorf("text: %q", got)
	}
	out.buf.Reset()
	l.configure(agent.LogConfig{Level: "info", Format: "json"})
	l.Warn("x")
	if got := out.String(); !strings.HasPrefix(got, `<4>{"time":`) {
		t.Errorf("json: %q", got)
	}
	// Lines of the audit log have a priority of their own, whoever wrote something like them elsewhere.
	for format, lines := range map[string][]string{
		"text": {"<5>level=INFO msg=audit", "<5>level=INFO msg=portforward", "<4>level=WARN msg=audit", `<6>level=INFO msg="audit x"`, `<6>level=INFO msg=x a="level=INFO msg=audit"`},
		"json": {`<5>{"time":`, `<5>{"time":`, `<4>{"time":`, `<6>{"time":`, `<6>{"time":`},
	} {
		out.buf.Reset()
		l.configure(agent.LogConfig{Level: "info", Format: format})
		l.Info("audit", "user", "ana")
		l.Info("portforward", "port", 80)
		l.Warn("audit")
		l.Info("audit x")
		l.Info("x", "a", "level=INFO msg=audit")
		for i, line := range slices.Collect(strings.Lines(out.String())) {
			if !strings.HasPrefix(line, lines[i]) {
				t.Errorf("%s: got %s, want %s", format, line, lines[i])
			}
		}
	}
}
