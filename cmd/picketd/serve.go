package main

import (
	"errors"
	"fmt"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/coreos/go-systemd/v22/journal"

	"github.com/picketd/picket/agent"
)

// serve reads the configuration, and runs the agent until it stops.
func serve(s *configSource, p process) error {
	inJournal, _ := journal.StderrIsJournalStream() // if the variable is invalid, stderr is not the journal
	logs := newLogging(p.stderr, inJournal)
	notify := newNotifier(logs.Logger)
	first, l, err := s.loadInitial()
	if err != nil {
		notify.send("STATUS=" + oneLine(err.Error()))
		return err
	}
	if len(l.problems) > 0 {
		for _, text := range problemStrings(l.problems) {
			fmt.Fprintln(p.stderr, text)
		}
		notify.send("STATUS=" + l.problems[0].String())
		return fmt.Errorf("cannot start: %s in the configuration", pluralize(len(l.problems), "problem"))
	}
	logs.configure(l.config.Log)
	if p.storesLog {
		stored := logs.store(l.config.LogDir())
		defer stored.Close()
		l.config.StoredLog = stored
	}
	for _, text := range l.warnings {
		logs.Warn(text)
	}
	limitProcessors()
	relaxTimers()
	tuneGC(baseGCPercent)
	l.config.Logger, l.config.Text, l.config.Reread = logs.Logger, first.data, s.reread
	err = newSupervisor(s, p, logs, notify, first).run(l.config)
	if errors.Is(err, agent.ErrRestart) {
		err = p.restart()
	}
	if err != nil && !errors.Is(err, agent.ErrLeft) {
		logs.Error("picketd failed", "error", err)
		notify.send(daemon.SdNotifyStopping + "\nSTATUS=" + oneLine(err.Error()))
	}
	return err
}
