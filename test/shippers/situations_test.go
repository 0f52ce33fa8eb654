//go:build ansible

package shippers

import (
	"strings"
	"time"
)

// This file has the situations from public reports that can happen to any shipper.

const restartJournald = "systemctl restart systemd-journald && journalctl --flush"

// replacements ends pods while they have a backlog, as an update does on a busy host.
var replacements = situation{"the pod is replaced while it reads", func(s *scene) {
	for range 5 {
		s.host.Run("(" + s.logging(1500) + ") && picket delete pods --all")
		s.host.Eventually("picket wait --for=condition=Ready pods --all")
	}
}}

// outage stops the backend. The pod stays ready at first, so that an update does not fail. picket status reports a long outage, which the
// test simulates with the time of the probe's file. The container never restarts.
var outage = situation{"the backend is down", func(s *scene) {
	const containers = "picket get pods --output=jsonpath='{..containerID}'"
	lastAccepted := func(ago time.Duration) {
		stamp := time.Now().Add(-ago).UTC().Format("200601021504")
		s.host.Run("picket exec ds/" + s.name + " -- sh -c 'TZ=UTC touch -t " + stamp + " " + s.acceptedFile + "'")
	}
	s.host.Eventually("picket wait --for=condition=Ready pods --all")
	before := s.host.Run(containers)

	s.stopBackend()
	lastAccepted(10 * time.Minute)
	s.logFor(45*time.Second, 5) // longer than three probes
	s.host.Run("picket wait --for=condition=Ready --timeout=1s pods --all")

	lastAccepted(20 * time.Minute)
	s.t.Log(strings.TrimSpace(s.host.Eventually("picket status | grep 'accepts no '")))

	s.stopBackend = s.startBackend()
	s.host.Eventually("picket wait --for=condition=Ready pods --all")
	if after := s.host.Run(containers); after != before {
		s.t.Errorf("the containers have changed from %s to %s", before, after)
	}
}}

// lossless are the situations in which every line must arrive.
var lossless = []situation{
	{"the disk of the state is full", func(s *scene) {
		free := s.fillDisk()
		s.logFor(15*time.Second, 150)
		free()
	}},
	{"a line is in Latin-1", func(s *scene) {
		const latin1 = `printf 'caf\351\n'`
		s.host.Run(s.logging(40) + " && " + latin1 + " | tee -a " + logFile + " /var/log/$(" + latin1 + ").log | logger && " + s.logging(40))
	}},
	{"an entry has a binary field of 8 MB", func(s *scene) {
		const entry = `python3 -c 'import os, socket
field = os.urandom(8 << 20)
file = os.memfd_create("entry", os.MFD_ALLOW_SEALING)
os.write(file, b"MESSAGE=a crash\nCOREDUMP\n" + len(field).to_bytes(8, "little") + field + b"\n")
import fcntl; fcntl.fcntl(file, fcntl.F_ADD_SEALS, 15)
journal = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
journal.connect("/run/systemd/journal/socket")
socket.send_fds(journal, [], [file])'`
		s.host.Run(s.logging(40) + " && " + entry + " && " + s.logging(40))
		s.expectReceived(s.shipper, "a crash")
	}},
	{"journald restarts", func(s *scene) { s.host.Run(restartJournald) }},
	{"the journal becomes persistent", func(s *scene) { s.host.Run("mkdir /var/log/journal && " + restartJournald) }},
	{"the journal is vacuumed", func(s *scene) { s.host.Run("journalctl --rotate && sleep 1 && journalctl --vacuum-time=1s") }},
	{"the journal is deleted", func(s *scene) { s.host.Run("rm -r /var/log/journal && mkdir /var/log/journal && " + restartJournald) }},
	{"the journal gets a new disk", func(s *scene) { s.host.Run("mount -t tmpfs journal /var/log/journal && " + restartJournald) }},
	{"the journal becomes volatile", func(s *scene) {
		s.host.Run("echo Storage=volatile >>/etc/systemd/journald.conf && " + restartJournald)
	}},
}
