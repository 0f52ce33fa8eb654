package secrets

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// ReportStateKeys reports problems with the state keys, and a newly generated key. It is called once, at startup.
func (m *Manager) ReportStateKeys() {
	for _, err := range m.Fleet.Settings.StateKeys.Problems {
		m.Warn(reasons.InvalidStateKey, err)
	}
	m.hosts.SetProblem(condition.StateKeyInvalid, reasons.InvalidStateKey, nodes.MessageOf(errors.Join(m.Fleet.Settings.StateKeys.Problems...)))
	m.checkLocked()
	if m.LockedMessage != "" {
		m.Warn(reasons.SecretsLocked, errors.New(m.LockedMessage))
	}
	if m.Fleet.Settings.StateKeys.Made {
		m.Inform(reasons.StateKeyMade, fmt.Sprintf("created the state key %s, which encrypts the Secrets in %s. Keep a copy of the key outside this host: a "+
			"backup of that directory cannot be read without it",
			m.Fleet.Settings.StateKeys.Files[0], m.Fleet.Settings.DataDir))
	}
}

// checkLocked publishes which Secrets and ConfigMaps cannot be decrypted. Another host may have restored them since the last call.
func (m *Manager) checkLocked() {
	locked, with := m.Store.Locked()
	// Users can apply neither of these again. Doors generate a new hash key, and a pod reports a snapshot that it lacks.
	locked = slices.DeleteFunc(locked, func(key string) bool { return key == objects.HashKey || objects.IsSnapshotKey(key) })
	m.LockedMessage, m.lockedStale = "", false
	if len(locked) > 0 {
		m.LockedMessage = m.MissingKeyError(locked, with, m.Fleet.DB.Path()).Error()
	}
	m.hosts.SetProblem(condition.SecretsLocked, reasons.StateKeyMissing, m.LockedMessage)
}

// MissingKeyError returns which objects in a state file cannot be decrypted, and what a user can do.
func (m *Manager) MissingKeyError(keys, fingerprints []string, in string) error {
	return fmt.Errorf("cannot decrypt %s in %s: the state key %s is missing. Add that key to %s and restart picketd, or apply the objects again",
		objects.ListKeys(keys), in, strings.Join(fingerprints, ", "), m.Fleet.Settings.StateKeyFile)
}

// encryptContents encrypts the contents that are unencrypted on disk, or encrypted with a former key. Afterwards the former keys can be
// deleted.
func (m *Manager) encryptContents() {
	if !m.needsEncryption {
		return
	}
	if err := m.Store.Encrypt(); err != nil {
		m.ReportFailure(reasons.NotEncrypted, err)
		return
	}
	m.needsEncryption = false
	var former []string
	for i, key := range m.Fleet.Settings.StateKeys.Keys {
		if i > 0 {
			former = append(former, fmt.Sprintf("%s in %s", pki.Fingerprint(key), m.Fleet.Settings.StateKeys.Files[i]))
		}
	}
	if len(former) > 0 {
		m.Inform(reasons.StateKeyReplaced, fmt.Sprintf("the key %s in %s now encrypts the Secrets in %s. These keys are no longer needed, except for older "+
			"copies of the state: %s",
			pki.Fingerprint(m.Fleet.Settings.StateKeys.Keys[0]), m.Fleet.Settings.StateKeys.Files[0], m.Fleet.Settings.DataDir, strings.Join(former, ", ")))
	}
}
