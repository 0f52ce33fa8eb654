package datacmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	goruntime "runtime"
	"strings"

	"filippo.io/age"
	"filippo.io/age/armor"
	"golang.org/x/term"

	"github.com/picketd/picket/internal/manifest/backup"
)

// readRecipients reads public keys, or files of them.
func readRecipients(list []string) ([]age.Recipient, error) {
	var all []age.Recipient
	for _, text := range list {
		var from io.Reader = strings.NewReader(text)
		if !strings.HasPrefix(text, "age1") {
			f, err := os.Open(text)
			if err != nil {
				return nil, fmt.Errorf("--recipient is neither a public key (age1...) nor a file of public keys: %w", err)
			}
			defer f.Close()
			from = f
		}
		keys, err := age.ParseRecipients(from) //nolint:staticcheck // users have X25519 keys
		if err != nil {
			return nil, fmt.Errorf("--recipient %s: %w", text, err)
		}
		all = append(all, keys...)
	}
	return all, nil
}

// encryptSecrets encrypts Secrets for public keys, or else with a passphrase from the terminal.
func encryptSecrets(secrets []backup.Object, recipients []age.Recipient) (string, error) {
	if len(recipients) == 0 {
		passphrase, err := promptPassphrase("Passphrase for the Secrets: ", "Repeat the passphrase: ")
		if err != nil {
			return "", fmt.Errorf("cannot encrypt the fleet's Secrets: %w; pass a public key with --recipient, or use --without-secrets", err)
		}
		recipient, err := age.NewScryptRecipient(passphrase)
		if err != nil {
			return "", err
		}
		recipients = append(recipients, recipient)
	}
	var text strings.Builder
	armored := armor.NewWriter(&text)
	w, err := age.Encrypt(armored, recipients...)
	if err == nil {
		err = json.NewEncoder(w).Encode(secrets)
	}
	if err == nil {
		err = w.Close()
	}
	if err == nil {
		err = armored.Close()
	}
	if err != nil {
		return "", fmt.Errorf("cannot encrypt the Secrets: %w", err)
	}
	return text.String(), nil
}

// decryptSecrets decrypts Secrets with keys, or else with a passphrase from the terminal.
func decryptSecrets(text string, files []string) (secrets []backup.Object, err error) {
	identities := []age.Identity{passphraseIdentity{}}
	for _, path := range files {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		keys, err := age.ParseIdentities(f)
		if err != nil {
			return nil, fmt.Errorf("--identity %s: %w", path, err)
		}
		identities = append(keys, identities...)
	}
	r, err := age.Decrypt(armor.NewReader(strings.NewReader(text)), identities...)
	if err != nil {
		return nil, fmt.Errorf("cannot decrypt the Secrets: %w; to restore only the other objects, use --without-secrets", err)
	}
	plain, err := io.ReadAll(r) // age verifies the text as it is read
	if err == nil {
		err = json.Unmarshal(plain, &secrets)
	}
	if err != nil {
		return nil, fmt.Errorf("the Secrets were modified or damaged after the backup: %w; use another copy, or --without-secrets to restore only the other objects", err)
	}
	return secrets, nil
}

// passphraseIdentity asks for the passphrase when it is needed.
type passphraseIdentity struct{}

func (passphraseIdentity) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	if len(stanzas) != 1 || stanzas[0].Type != "scrypt" {
		return nil, errors.New("they are encrypted with a public key: pass the file with the matching private key with --identity")
	}
	passphrase, err := promptPassphrase("Passphrase for the Secrets: ")
	if err != nil {
		return nil, err
	}
	identity, err := age.NewScryptIdentity(passphrase)
	if err != nil {
		return nil, err
	}
	return identity.Unwrap(stanzas)
}

// promptPassphrase reads a passphrase from the controlling terminal, which may differ from stdin. The answers to all prompts must match.
func promptPassphrase(prompts ...string) (passphrase string, err error) {
	input, output := "/dev/tty", "/dev/tty"
	if goruntime.GOOS == "windows" {
		input, output = "CONIN$", "CONOUT$"
	}
	errNoTerminal := errors.New("there is no terminal to prompt for a passphrase")
	keyboard, err := os.OpenFile(input, os.O_RDWR, 0)
	if err != nil {
		return "", errNoTerminal
	}
	defer keyboard.Close()
	screen, err := os.OpenFile(output, os.O_RDWR, 0)
	if err != nil {
		return "", errNoTerminal
	}
	defer screen.Close()
	for i, prompt := range prompts {
		_, _ = fmt.Fprint(screen, prompt)
		answer, err := term.ReadPassword(int(keyboard.Fd()))
		_, _ = fmt.Fprintln(screen)
		switch {
		case err != nil:
			return "", fmt.Errorf("cannot read the passphrase: %w", err)
		case len(answer) == 0:
			return "", errors.New("the passphrase is empty")
		case i > 0 && string(answer) != passphrase:
			return "", errors.New("the passphrases do not match")
		}
		passphrase = string(answer)
	}
	return passphrase, nil
}
