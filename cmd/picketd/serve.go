package main

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/coreos/go-systemd/v22/journal"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/internal/sys/hostfiles"
)

// serve reads the configuration, and runs the agent until it stops.
func serve(s *configSource, p process) error {
	inJournal, _ := journal.StderrIsJournalStream() // if the variable is invalid, stderr is not the journal
	logs := newLogging(p.stderr, inJournal)
	notify := newNotifier(logs.Logger)
	first, l, err := loadRepaired(s, logs.Logger)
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
	relaxTimers(timerSlack)
	tuneGC(startGCPercent)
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

// loadRepaired loads the configuration after it has restored damaged files in api.pki, on which several defaults depend.
func loadRepaired(s *configSource, log *slog.Logger) (fileContent, loadedConfig, error) {
	first, l, err := s.loadInitial()
	if err != nil || l.invalid {
		return first, l, err
	}
	restored, err := hostfiles.Paths{PKI: l.config.API.PKI, GossipKeys: l.config.Cluster.GossipKeys, DataDir: l.config.DataDir}.Repair()
	if err != nil {
		log.Warn("cannot restore damaged files from their copies", "error", err)
	}
	if len(restored) == 0 {
		return first, l, nil
	}
	first, l, err = s.loadInitial()
	l.warnings = append(l.warnings, "restored missing or damaged files from their copies in dataDir: "+strings.Join(restored, ", "))
	return first, l, err
}
