package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/cluster/pki"
)

// The contents of Secrets and ConfigMaps are encrypted in the state file (cluster.Store.Decrypt). The key is outside of dataDir, so that a
// copy of the state file does not show them, and outside of api.pki, which people delete for new certificates.

// stateKeys are the keys that were found, each with its file. The first encrypts, all of them decrypt.
type stateKeys struct {
	keys     [][]byte
	files    []string
	made     bool // this start has made the only one
	problems []error
}

// ownStateKey returns the path of the key that the agent makes if there is no other.
func (c Config) ownStateKey() string { return filepath.Join(filepath.Dir(c.API.PKI), pki.FileStateKey) }

// findStateKeys reads the keys in the order in which they are preferred: systemd's credential, the configured file, the agent's own. It
// reads all of them, because the state may still be encrypted with one that was replaced.
func (c Config) findStateKeys(now time.Time) (found stateKeys) {
	own := c.ownStateKey()
	paths := []string{c.StateKey, own}
	if dir := os.Getenv("CREDENTIALS_DIRECTORY"); dir != "" {
		paths = slices.Insert(paths, 0, filepath.Join(dir, pki.FileStateKey))
	}
	for _, path := range slices.Compact(paths) {
		if path == "" || path != c.StateKey && !exists(path) {
			continue
		}
		keys, err := pki.ReadStateKeys(path)
		if err != nil {
			found.problems = append(found.problems, fmt.Errorf("a key for the Secrets in dataDir cannot be used until it is right and picketd is restarted: %w", err))
		}
		for _, key := range keys {
			found.keys, found.files = append(found.keys, key), append(found.files, path)
		}
	}
	if len(found.keys) > 0 {
		return found
	}
	err := os.MkdirAll(filepath.Dir(own), 0o755)
	if err == nil {
		found.keys, err = pki.FirstStateKey(own, now)
	}
	if found.made = err == nil; found.made {
		found.files = []string{own}
	} else if !errors.Is(err, fs.ErrExist) { // one that is there, and cannot be used, was reported
		found.problems = append(found.problems, fmt.Errorf("no key can be made, so Secrets in dataDir are not encrypted. Make one in another directory, and name it in stateKey: %w", err))
	}
	return found
}

// CheckStateKey returns why the file of stateKey cannot be used.
func (c Config) CheckStateKey() error {
	if c.StateKey == "" {
		return nil
	}
	if _, err := pki.ReadStateKeys(c.StateKey); err != nil {
		return fmt.Errorf("stateKey: %w", err)
	}
	return nil
}

// conditionLocked exists while contents in the state file are encrypted with a key that is not here.
const conditionLocked corev1.NodeConditionType = "SecretsLocked"

// reportStateKeys reports what is wrong with the keys, and which one to keep. It is called once, at the start.
func (l *loop) reportStateKeys() {
	for _, err := range l.fleet.settings.stateKeys.problems {
		l.warn("InvalidStateKey", err)
	}
	l.setProblem(nodes.ConditionStateKey, "InvalidStateKey", messageOf(errors.Join(l.fleet.settings.stateKeys.problems...)))
	if l.checkLocked(); l.lockedMessage != "" {
		l.warn("SecretsLocked", errors.New(l.lockedMessage))
	}
	if l.fleet.settings.stateKeys.made {
		l.inform("StateKeyMade", fmt.Sprintf("the key in %s encrypts the Secrets in %s: keep a copy of it away from this host, because a copy of the state cannot be read without it",
			l.fleet.settings.stateKeys.files[0], l.fleet.settings.dataDir))
	}
}

// checkLocked publishes which Secrets and ConfigMaps cannot be decrypted. Another host may have given them back since.
func (l *loop) checkLocked() {
	locked, with := l.store.Locked()
	locked = slices.DeleteFunc(locked, func(key string) bool { return key == objects.HashKey }) // doors make another one
	l.lockedMessage, l.lockedStale = "", false
	if len(locked) > 0 {
		l.lockedMessage = l.missingKeyError(locked, with, l.fleet.db.Path()).Error()
	}
	l.setProblem(conditionLocked, "StateKeyMissing", l.lockedMessage)
}

// missingKeyError returns which objects in a state file cannot be decrypted, and what a user can do.
func (l *loop) missingKeyError(objects, fingerprints []string, in string) error {
	return fmt.Errorf("%s: encrypted in %s with the key %s, which is not here. Add that key to %s and restart picketd, or apply them again",
		listKeys(objects), in, strings.Join(fingerprints, ", "), l.fleet.settings.stateKeyFile)
}

// encryptContents encrypts the contents that are still readable on the disk, or encrypted with a former key. After that the former keys can go.
func (l *loop) encryptContents() {
	if !l.needsEncryption {
		return
	}
	if err := l.store.Encrypt(); err != nil {
		l.reportFailure("NotEncrypted", err)
		return
	}
	l.needsEncryption = false
	var former []string
	for i, key := range l.fleet.settings.stateKeys.keys {
		if i > 0 {
			former = append(former, fmt.Sprintf("%s in %s", pki.Fingerprint(key), l.fleet.settings.stateKeys.files[i]))
		}
	}
	if len(former) > 0 {
		l.inform("StateKeyReplaced", fmt.Sprintf("the key %s in %s encrypts the Secrets in %s. Not needed any more, except for older copies of the state: %s",
			pki.Fingerprint(l.fleet.settings.stateKeys.keys[0]), l.fleet.settings.stateKeys.files[0], l.fleet.settings.dataDir, strings.Join(former, ", ")))
	}
}

// inform reports something about this host, which is no problem, in the log and as an event of its Node.
func (l *loop) inform(reason, message string) {
	l.log.Info(message, "reason", reason)
	l.events.Record(l.node.Reference(), corev1.EventTypeNormal, reason, message)
}
